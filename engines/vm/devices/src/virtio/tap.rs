//! A tap: the host's end of a guest's network cable.
//!
//! A frame goes in and out in one call, behind a `virtio_net_hdr_v1` of twelve bytes by which both sides leave checksums and
//! the cutting of long segments to each other.
//!
//! Facts are from Linux's `Documentation/networking/tuntap.rst` and `if_tun.h`.

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;

use thiserror::Error;

const TUNSETIFF: libc::Ioctl = 0x4004_54ca;
const TUNSETOFFLOAD: libc::Ioctl = 0x4004_54d0;
const TUNSETVNETHDRSZ: libc::Ioctl = 0x4004_54d8;
const IFF_TAP: u16 = 0x0002;
const IFF_NO_PI: u16 = 0x1000;
const IFF_VNET_HDR: u16 = 0x4000;

/// Bytes in front of each frame.
pub const HEADER: usize = 12;

/// Why a tap cannot be used.
#[derive(Debug, Error)]
pub enum TapError {
    /// There is none of that name.
    #[error(
        "the tap {0} does not exist: `sudo ip tuntap add {0} mode tap user $USER && sudo ip link set {0} up` makes it"
    )]
    Missing(String),
    /// Somebody else has it.
    #[error("the tap {0} is in use: stop the VM or program that has it open, or name another tap")]
    Busy(String),
    /// It belongs to somebody else.
    #[error("the tap {0} may not be opened: make it for yourself (`sudo ip tuntap add {0} mode tap user $USER`)")]
    Permission(String),
    /// It is something else.
    #[error("{0} is no tap with one queue, as a machine needs it")]
    Kind(String),
    /// The host cannot have taps.
    #[error("/dev/net/tun cannot be opened: {0}; load the kernel's module (`sudo modprobe tun`)")]
    NoTun(io::Error),
    /// Anything else.
    #[error("the tap {0} cannot be used: {1}")]
    Other(String, io::Error),
}

/// What the guest can do with frames that are not finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Offload {
    /// Frames without their checksum.
    pub checksum: bool,
    /// Segments of TCP over IPv4 that are longer than the link's packets.
    pub tcp4: bool,
    /// The same over IPv6.
    pub tcp6: bool,
    /// Such segments with congestion marks.
    pub ecn: bool,
}

/// A tap that is open. It is the machine's alone until it is dropped.
#[derive(Debug)]
pub struct Tap {
    file: File,
}

#[allow(unsafe_code)]
fn ioctl(file: &File, what: libc::Ioctl, value: libc::c_ulong) -> io::Result<()> {
    // SAFETY: of the three calls made here, one takes a number, and two take a pointer to a value of the caller's that lives
    // during the call and has the size that the kernel reads or writes.
    match unsafe { libc::ioctl(file.as_raw_fd(), what, value) } {
        0.. => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn address<T>(value: *const T) -> libc::c_ulong {
    // Both are the size of a pointer on Linux.
    libc::c_ulong::try_from(value.addr()).unwrap_or(0)
}

impl Tap {
    /// Opens a tap that exists.
    ///
    /// # Errors
    /// It does not exist, is in use, or may not be opened.
    pub fn open(name: &str) -> Result<Tap, TapError> {
        let own = || name.to_owned();
        let text = CString::new(name).map_err(|_| TapError::Missing(own()))?;
        #[allow(unsafe_code)]
        // SAFETY: the text ends with a zero and lives during the call.
        let index = unsafe { libc::if_nametoindex(text.as_ptr()) };
        // Opening one that does not exist would make it, for whoever may, with nothing at its other end.
        if index == 0 || name.len() > 15 {
            return Err(TapError::Missing(own()));
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC)
            .open("/dev/net/tun")
            .map_err(TapError::NoTun)?;
        // `struct ifreq`: sixteen bytes of name, then flags.
        let mut request = [0u8; 40];
        request.iter_mut().zip(name.bytes()).for_each(|(d, s)| *d = s);
        let flags = (IFF_TAP | IFF_NO_PI | IFF_VNET_HDR).to_ne_bytes();
        request.iter_mut().skip(16).zip(flags).for_each(|(d, s)| *d = s);
        let request = &raw mut request;
        ioctl(&file, TUNSETIFF, address(request)).map_err(|e| match e.raw_os_error() {
            Some(libc::EBUSY) => TapError::Busy(own()),
            Some(libc::EPERM | libc::EACCES) => TapError::Permission(own()),
            Some(libc::EINVAL) => TapError::Kind(own()),
            _ => TapError::Other(own(), e),
        })?;
        let size = libc::c_int::try_from(HEADER).unwrap_or(0);
        ioctl(&file, TUNSETVNETHDRSZ, address(&raw const size)).map_err(|e| TapError::Other(own(), e))?;
        Ok(Tap { file })
    }

    /// Any descriptor that gives and takes whole frames and does not wait.
    pub const fn of(file: File) -> Tap {
        Tap { file }
    }

    /// Its descriptor.
    pub fn fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Says what the guest can do with frames that are not finished; the kernel finishes the others.
    ///
    /// # Errors
    /// It is no tap.
    pub fn offload(&self, o: Offload) -> io::Result<()> {
        let all = [(1, o.checksum), (2, o.tcp4), (4, o.tcp6), (8, o.ecn)];
        // Without checksums there is nothing else to leave.
        let flags: libc::c_ulong = all.into_iter().filter(|f| f.1 && o.checksum).map(|f| f.0).sum();
        ioctl(&self.file, TUNSETOFFLOAD, flags)
    }
}
