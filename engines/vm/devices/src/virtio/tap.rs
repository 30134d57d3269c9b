//! Tap devices: the host's end of a guest network interface.
//!
//! Each read or write moves one frame. A 12-byte `virtio_net_hdr_v1` precedes it and carries checksum and segmentation
//! offload information.
//!
//! References: Linux's `Documentation/networking/tuntap.rst` and `if_tun.h`.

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

/// Size of the virtio header before each frame.
pub const HEADER: usize = 12;

/// An error opening a tap.
#[derive(Debug, Error)]
pub enum TapError {
    /// The tap does not exist.
    #[error(
        "the tap {0} does not exist: create it with `{sudo}ip tuntap add {0} mode tap user $USER && {sudo}ip link set {0} up`",
        sudo = qd_root::sudo_prefix()
    )]
    Missing(String),
    /// Another process has it open.
    #[error("the tap {0} is in use: stop the VM or program that has it open, or use another tap")]
    Busy(String),
    /// It belongs to another user.
    #[error(
        "cannot open tap {0}: permission denied; create it for your user (`{sudo}ip tuntap add {0} mode tap user $USER`)",
        sudo = qd_root::sudo_prefix()
    )]
    Permission(String),
    /// The interface is not a single-queue tap.
    #[error("cannot open tap {0}: not a single-queue tap device")]
    Kind(String),
    /// `/dev/net/tun` is unavailable.
    #[error("cannot open /dev/net/tun: {0}; load the kernel module (`{sudo}modprobe tun`)", sudo = qd_root::sudo_prefix())]
    NoTun(io::Error),
    /// Anything else.
    #[error("cannot open tap {0}: {1}")]
    Other(String, io::Error),
}

/// The receive offloads that the guest supports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Offload {
    /// Checksum offload.
    pub checksum: bool,
    /// TCP segmentation offload over IPv4.
    pub tcp4: bool,
    /// TCP segmentation offload over IPv6.
    pub tcp6: bool,
    /// TCP segmentation offload with ECN.
    pub ecn: bool,
}

/// An open tap, held exclusively until dropped.
#[derive(Debug)]
pub struct Tap {
    file: File,
}

#[allow(unsafe_code)]
fn ioctl(file: &File, what: libc::Ioctl, value: libc::c_ulong) -> io::Result<()> {
    // SAFETY: one of the three requests used here takes an integer. The other two take a pointer to a value that
    // outlives the call and has the size that the kernel accesses.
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
    /// Opens a tap that exists. Fails if it does not exist, is in use, or may not be opened.
    pub fn open(name: &str) -> Result<Tap, TapError> {
        let own = || name.to_owned();
        let text = CString::new(name).map_err(|_| TapError::Missing(own()))?;
        #[allow(unsafe_code)]
        // SAFETY: the string is NUL-terminated and outlives the call.
        let index = unsafe { libc::if_nametoindex(text.as_ptr()) };
        // With enough privilege, TUNSETIFF would create a missing tap that is connected to nothing.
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

    /// Wraps any non-blocking descriptor that reads and writes whole frames.
    pub const fn from_file(file: File) -> Tap {
        Tap { file }
    }

    /// Its descriptor.
    pub fn fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Sets the offloads that the guest supports. The host kernel does the others.
    /// Fails if the descriptor is not a tap.
    pub fn offload(&self, o: Offload) -> io::Result<()> {
        let all = [(1, o.checksum), (2, o.tcp4), (4, o.tcp6), (8, o.ecn)];
        // Segmentation offloads require checksum offload.
        let flags: libc::c_ulong = all.into_iter().filter(|f| f.1 && o.checksum).map(|f| f.0).sum();
        ioctl(&self.file, TUNSETOFFLOAD, flags)
    }
}
