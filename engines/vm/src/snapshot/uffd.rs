//! Memory that another process fills, page by page, when it is touched.
//!
//! The process listens on a unix socket. It gets a description of the memory as JSON and a userfaultfd with it, and from then
//! on answers page faults with pages of the memory file. Words and order are Firecracker's, so its handlers work.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;

use qd_vm_devices::{Backing, Memory, PAGE, allocate_on};
use qd_vm_model::config::HugePages;
use vm_memory::{GuestMemoryBackend, GuestMemoryRegion, MemoryRegionAddress};
use vmm_sys_util::sock_ctrl_msg::ScmSocket;

use crate::VmError;

const UFFD_API: u64 = 0xaa;
const UFFDIO_API: libc::Ioctl = 0xc018_aa3f_u32 as libc::Ioctl;
const UFFDIO_REGISTER: libc::Ioctl = 0xc020_aa00_u32 as libc::Ioctl;
const USERFAULTFD_IOC_NEW: libc::Ioctl = 0xaa00;
const MISSING: u64 = 1;
/// The handler hears of pages that the balloon took away.
const EVENT_REMOVE: u64 = 1 << 3;

#[allow(unsafe_code)]
fn make() -> io::Result<OwnedFd> {
    let flags = libc::O_CLOEXEC | libc::O_NONBLOCK;
    // The device is for whoever may open it; the system call for root, or where the host allows it to all.
    // SAFETY: neither call has memory in it, and a descriptor that is not negative is new and ours.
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

fn ask(fd: &OwnedFd, what: libc::Ioctl, words: &mut [u64]) -> io::Result<()> {
    #[allow(unsafe_code)]
    // SAFETY: both requests read and write as many words as their callers here give, three and four.
    match unsafe { libc::ioctl(fd.as_raw_fd(), what, words.as_mut_ptr()) } {
        0.. => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// What must stay open while the machine runs: the userfaultfd, or the guest would read zeros once the handler died, and the
/// socket, whose end tells the handler that the machine is gone.
pub(crate) struct Handler {
    _uffd: OwnedFd,
    _socket: UnixStream,
}

/// Empty memory whose pages come from the process that listens at `path`.
pub(super) fn open(path: &str, bytes: u64, pages: HugePages) -> Result<(Memory, Handler), VmError> {
    let no = |why: String| VmError::Snapshot {
        what: "page fault handler's socket",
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
        no(format!(
            "userfaultfd cannot be had: {e}; `sudo setfacl -m u:$USER:rw /dev/userfaultfd` allows it"
        ))
    })?;
    let said = |e: io::Error| no(e.to_string());
    ask(&fd, UFFDIO_API, &mut [UFFD_API, EVENT_REMOVE, 0]).map_err(said)?;
    let (mut list, mut offset) = (Vec::new(), 0);
    for region in memory.iter() {
        let host = region
            .get_host_address(MemoryRegionAddress(0))
            .map_err(|e| no(e.to_string()))?;
        let at = u64::try_from(host.addr()).unwrap_or(0);
        ask(&fd, UFFDIO_REGISTER, &mut [at, region.len(), MISSING, 0]).map_err(said)?;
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
    let socket = UnixStream::connect(path).map_err(said)?;
    let text = serde_json::Value::from(list).to_string();
    // The handler keeps its copy of the descriptor; pages that are asked for meanwhile wait.
    let sent = socket
        .send_with_fd(text.as_bytes(), fd.as_raw_fd())
        .map_err(|e| no(io::Error::from_raw_os_error(e.errno()).to_string()))?;
    if sent != text.len() {
        return Err(no("it did not take the description".to_owned()));
    }
    Ok((
        memory,
        Handler {
            _uffd: fd,
            _socket: socket,
        },
    ))
}
