//! Guest memory that another process populates on demand through userfaultfd.
//!
//! The handler listens on a Unix socket. It receives a JSON description of the regions along with the userfaultfd, and
//! then serves page faults from the memory file. The protocol is Firecracker's, so its handlers work unchanged.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;

use qd_vm_devices::{Backing, Memory, PAGE, allocate_on};
use vm_memory::{GuestMemoryBackend, GuestMemoryRegion, MemoryRegionAddress};
use vmm_sys_util::sock_ctrl_msg::ScmSocket;

use crate::VmError;
use crate::model::config::HugePages;

const UFFD_API: u64 = 0xaa;
const UFFDIO_API: libc::Ioctl = 0xc018_aa3f_u32 as libc::Ioctl;
const UFFDIO_REGISTER: libc::Ioctl = 0xc020_aa00_u32 as libc::Ioctl;
const USERFAULTFD_IOC_NEW: libc::Ioctl = 0xaa00;
const MISSING: u64 = 1;
/// Notifies the handler of pages that the balloon discards.
const EVENT_REMOVE: u64 = 1 << 3;

#[allow(unsafe_code)]
fn make() -> io::Result<OwnedFd> {
    let flags = libc::O_CLOEXEC | libc::O_NONBLOCK;
    // The device needs only file permissions. The system call needs root, unless the host allows it for all users.
    // SAFETY: neither call takes a pointer, and a non-negative result is a new descriptor that we own.
    unsafe {
        let mut fd = match File::open("/dev/userfaultfd") {
            Ok(device) => libc::ioctl(device.as_raw_fd(), USERFAULTFD_IOC_NEW, flags),
            Err(_) => -1,
        };
        if fd < 0 {
            fd = libc::c_int::try_from(libc::syscall(libc::SYS_userfaultfd, flags)).unwrap_or(-1);
        }
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

fn uffd_ioctl(fd: &OwnedFd, what: libc::Ioctl, words: &mut [u64]) -> io::Result<()> {
    #[allow(unsafe_code)]
    // SAFETY: the two requests access three and four words, which is what their callers pass.
    match unsafe { libc::ioctl(fd.as_raw_fd(), what, words.as_mut_ptr()) } {
        0.. => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Descriptors that must stay open while the machine runs. Without the userfaultfd, the guest would read zeros after
/// the handler died. Closing the socket signals to the handler that the machine is gone.
pub(crate) struct Handler {
    _uffd: OwnedFd,
    _socket: UnixStream,
}

/// Allocates memory whose pages come from the handler at `path`.
pub(super) fn open(path: &str, bytes: u64, pages: HugePages) -> Result<(Memory, Handler), VmError> {
    let no = |why: String| VmError::Snapshot {
        what: "page fault handler socket",
        path: path.to_owned(),
        why,
    };
    let (backing, page_size) = if pages == HugePages::TwoMiB {
        (Backing::Huge, 2 << 20)
    } else {
        (Backing::Pages, PAGE)
    };
    let memory = allocate_on(bytes, backing).map_err(no)?;
    let fd = make().map_err(|e| {
        let remedy = if qd_root::is_root() {
            "a container needs `--device /dev/userfaultfd`"
        } else {
            "allow it with `sudo setfacl -m u:$USER:rw /dev/userfaultfd`"
        };
        no(format!("cannot create a userfaultfd: {e}; {remedy}"))
    })?;
    let io_error = |e: io::Error| no(e.to_string());
    uffd_ioctl(&fd, UFFDIO_API, &mut [UFFD_API, EVENT_REMOVE, 0]).map_err(io_error)?;
    let (mut list, mut offset) = (Vec::new(), 0);
    for region in memory.iter() {
        let host = region
            .get_host_address(MemoryRegionAddress(0))
            .map_err(|e| no(e.to_string()))?;
        let at = u64::try_from(host.addr()).unwrap_or(0);
        uffd_ioctl(&fd, UFFDIO_REGISTER, &mut [at, region.len(), MISSING, 0]).map_err(io_error)?;
        list.push(serde_json::json!({
            "base_host_virt_addr": at,
            "size": region.len(),
            "offset": offset,
            "page_size": page_size,
            // The older name, which has always been in bytes.
            "page_size_kib": page_size,
        }));
        offset += region.len();
    }
    let socket = UnixStream::connect(path).map_err(io_error)?;
    let text = serde_json::Value::from(list).to_string();
    // The handler keeps its own copy of the descriptor. Faults wait until it is ready.
    let sent = socket
        .send_with_fd(text.as_bytes(), fd.as_raw_fd())
        .map_err(|e| no(io::Error::from_raw_os_error(e.errno()).to_string()))?;
    if sent != text.len() {
        return Err(no("short write while sending the memory layout".to_owned()));
    }
    Ok((
        memory,
        Handler {
            _uffd: fd,
            _socket: socket,
        },
    ))
}
