//! Calls that open files.

use bytemuck::{Pod, Zeroable};
use qd_core::{Record, filter::FieldType};
use qd_probe_loader::{Header, KernelClock, LoadError, Target, c_string, include_bytes_aligned, split_event};

use super::{PID, PROCESS, RingSource, TID, UID, process_fields};
use crate::{
    EventKind, EventSource,
    event::field,
    names::{open_flags, outcome},
};

#[cfg(target_arch = "x86_64")]
const CALLS: [libc::c_long; 4] = [libc::SYS_open, libc::SYS_openat, libc::SYS_openat2, libc::SYS_creat];
/// Newer architectures have neither `open` nor `creat`.
#[cfg(not(target_arch = "x86_64"))]
const CALLS: [libc::c_long; 4] = [i32::MAX as _, libc::SYS_openat, libc::SYS_openat2, i32::MAX as _];

/// The probe's name and fields.
pub const KIND: EventKind = EventKind {
    name: "open",
    fields: &[
        PID,
        PROCESS,
        field("result", FieldType::Keyword, 8, "ok, or the error"),
        field("path", FieldType::Keyword, 50, "the path as the process passed it"),
        field("flags", FieldType::Text, 30, "the open flags, without O_"),
        field("fd", FieldType::Number, 0, "the new file descriptor"),
        field(
            "directory_fd",
            FieldType::Number,
            0,
            "the descriptor that a relative path starts at",
        ),
        TID,
        UID,
    ],
};

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct OpenEvent {
    header: Header,
    flags: u64,
    result: i32,
    directory: i32,
}

/// Attaches the probe.
pub fn start(target: &Target) -> Result<Box<dyn EventSource>, LoadError> {
    let probe = super::attach(
        include_bytes_aligned!("../../bpf/open.bpf.o"),
        &CALLS,
        &[("open_exit", "sys_exit")],
        target,
    )?;
    Ok(Box::new(RingSource::new(probe, Box::new(decode))?))
}

fn decode(bytes: &[u8], clock: KernelClock) -> Option<Record> {
    let (event, path) = split_event::<OpenEvent>(bytes)?;
    let (result, severity) = outcome(event.result.min(0));
    let fields = [
        ("result", result),
        ("path", (!path.is_empty()).then(|| c_string(path)).as_deref().into()),
        ("flags", open_flags(event.flags).into()),
        ("fd", u32::try_from(event.result).ok().into()),
        (
            "directory_fd",
            u32::try_from(event.directory)
                .ok()
                .filter(|_| !path.starts_with(b"/"))
                .into(),
        ),
    ];
    let fields = process_fields(&event.header).into_iter().chain(fields);
    Some(KIND.record(clock.timestamp(event.header.time), severity, fields))
}
