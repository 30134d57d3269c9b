//! Attaches a traffic classifier beside the programs and filters that an interface has.

use std::io;

use aya::programs::{
    LinkOrder, ProgramError, SchedClassifier, TcAttachType, TcError,
    tc::{NlOptions, TcAttach, qdisc_add_clsact},
};
use aya_obj::generated::TC_H_CLSACT;
use qd_os::netlink::{NetlinkSocket, RequestError, attribute};

use crate::probes::xdp::Interface;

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
    // A `tcmsg`: the family, the interface, the handle, the parent and an unused field.
    let request = [0, interface.index, 0, TC_H_CLSACT, 0].map(u32::to_ne_bytes).concat();
    match NetlinkSocket::open(None)?.request_one(libc::RTM_GETQDISC, libc::NLM_F_ECHO, &request) {
        Ok(Some(qdisc)) => Ok(attribute(&qdisc, request.len(), libc::TCA_KIND).is_some_and(|kind| kind == b"clsact\0")),
        Ok(None) | Err(RequestError::Refused(_)) => Ok(false),
        Err(RequestError::Transport(error)) => Err(error.into()),
    }
}
