//! Signals and OOM kills.

use bytemuck::{Pod, Zeroable};
use qd_core::{Record, Severity, filter::FieldType};
use qd_probe_loader::{Header, KernelClock, LoadError, Target, c_string, include_bytes_aligned, split_event};

use super::{RingSource, TID, UID, process_fields};
use crate::{
    EventKind, EventSource,
    event::field,
    names::{outcome, signal_name},
};

const FROM_KERNEL: u32 = 1;
const FAILED: u32 = 2;
const OOM_KILL: u32 = 3;
/// The kernel's `TRACE_SIGNAL_*` values. The last one is a signal that was delivered without its details.
const RESULTS: [&str; 5] = ["ok", "ignored", "pending", "EAGAIN", "ok"];

/// The probe's name and fields.
pub const KIND: EventKind = EventKind {
    name: "signal",
    fields: &[
        field("pid", FieldType::Number, 7, "the sender's process ID"),
        field("process", FieldType::Keyword, 13, "the sender's name, or [kernel]"),
        field("signal", FieldType::Keyword, 8, "the signal's name"),
        field(
            "result",
            FieldType::Keyword,
            8,
            "ok, ignored, pending (merged with an earlier one), oom, or the error",
        ),
        field("target_pid", FieldType::Number, 10, "the receiver's process ID"),
        field("target", FieldType::Keyword, 13, "the receiver's name"),
        field(
            "event",
            FieldType::Keyword,
            0,
            "signal, or oom for a kill by the OOM killer",
        ),
        field("number", FieldType::Number, 0, "the signal's number"),
        TID,
        UID,
    ],
};

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct SignalEvent {
    sender: Header,
    receiver: Header,
    signal: i32,
    result: i32,
}

/// Attaches the probe.
pub fn start(target: &Target) -> Result<Box<dyn EventSource>, LoadError> {
    let programs = [
        ("signal_sent", "signal_generate"),
        ("oom_kill", "mark_victim"),
        ("kill_failure", "sys_exit"),
    ];
    let calls = [libc::SYS_kill, libc::SYS_tkill, libc::SYS_tgkill];
    let probe = super::attach(
        include_bytes_aligned!("../../bpf/signal.bpf.o"),
        &calls,
        &programs,
        target,
    )?;
    Ok(Box::new(RingSource::new(probe, Box::new(decode))?))
}

fn decode(bytes: &[u8], clock: KernelClock) -> Option<Record> {
    let (event, _) = split_event::<SignalEvent>(bytes)?;
    let kind = event.sender.kind;
    let (result, severity) = match kind {
        FAILED => outcome(event.result),
        OOM_KILL => ("oom".into(), Severity::Error),
        _ => (RESULTS.get(event.result as usize).copied().into(), Severity::Info),
    };
    // The argument of a failed kill may be negative, for a process group.
    let target_pid = event.receiver.pid.cast_signed();
    let mut fields = vec![
        ("event", if kind == OOM_KILL { "oom" } else { "signal" }.into()),
        ("signal", signal_name(event.signal).into()),
        ("number", event.signal.into()),
        ("result", result),
        ("target_pid", (target_pid != 0).then_some(target_pid).into()),
        (
            "target",
            (kind != FAILED)
                .then(|| c_string(&event.receiver.comm))
                .as_deref()
                .into(),
        ),
    ];
    if kind == FROM_KERNEL {
        fields.push(("process", "[kernel]".into()));
    } else {
        fields.extend(process_fields(&event.sender));
    }
    Some(KIND.record(clock.timestamp(event.sender.time), severity, fields))
}
