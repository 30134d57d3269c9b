//! Attaches a traffic classifier beside the programs and filters that an interface has.

use std::io;

use aya::programs::{
    LinkOrder, ProgramError, SchedClassifier, TcAttachType, TcError,
    tc::{NlOptions, TcAttach, qdisc_add_clsact},
};
use aya_obj::generated::TC_H_CLSACT;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

use crate::probes::xdp::Interface;

/// The size of `nlmsghdr` and `tcmsg`.
const MESSAGE_BYTES: usize = 36;
const ATTRIBUTE_HEADER_BYTES: usize = 4;

/// The time for which a classifier stays attached.
pub(super) enum Lifetime {
    /// A TCX link, which the kernel also removes when the process is killed.
    UntilExit,
    /// A filter, which only aya's destructor removes.
    UntilDropped,
}

/// Attaches a loaded program through TCX, or as a filter on a kernel without it.
pub(super) fn attach(
    program: &mut SchedClassifier,
    interface: &Interface,
    side: TcAttachType,
) -> Result<Lifetime, ProgramError> {
    let tcx = TcAttach::Tcx {
        attach_type: side,
        order: LinkOrder::last(),
    };
    // The kernel's version does not decide, since distributions backport TCX.
    match program.attach(interface.index, tcx) {
        Err(ProgramError::SyscallError(call)) if call.io_error.raw_os_error() == Some(libc::EINVAL) => {}
        result => return result.map(|_| Lifetime::UntilExit),
    }
    // The qdisc is never removed, since that would also remove the filters that others have added to it.
    match qdisc_add_clsact(interface.index) {
        Err(TcError::NetlinkError(error)) if error.raw_os_error() == Some(libc::EEXIST) => {
            // The older `ingress` qdisc has the same handle, and would run an egress filter on received packets.
            if side == TcAttachType::Egress && !has_clsact(interface)? {
                return Err(io::Error::other("the interface has an `ingress` qdisc, and egress needs `clsact`").into());
            }
        }
        result => result?,
    }
    // By default the kernel picks a free priority, so no filter is replaced.
    let filter = TcAttach::Netlink {
        parent: side.into(),
        options: NlOptions::default(),
    };
    program.attach(interface.index, filter)?;
    Ok(Lifetime::UntilDropped)
}

fn has_clsact(interface: &Interface) -> io::Result<bool> {
    let flags = (libc::NLM_F_REQUEST | libc::NLM_F_ECHO) as u16;
    let mut request = [0; MESSAGE_BYTES];
    request[..4].copy_from_slice(&(MESSAGE_BYTES as u32).to_ne_bytes());
    request[4..6].copy_from_slice(&libc::RTM_GETQDISC.to_ne_bytes());
    request[6..8].copy_from_slice(&flags.to_ne_bytes());
    request[20..24].copy_from_slice(&interface.index.to_ne_bytes());
    request[28..32].copy_from_slice(&TC_H_CLSACT.to_ne_bytes());
    let socket = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    net::send(&socket, &request, SendFlags::empty())?;
    // The kernel responds before `send` returns, and the qdisc's kind is the first attribute.
    let mut response = [0; 64];
    net::recv(&socket, &mut response[..], RecvFlags::DONTWAIT)?;
    Ok(response[MESSAGE_BYTES + ATTRIBUTE_HEADER_BYTES..].starts_with(b"clsact\0"))
}
