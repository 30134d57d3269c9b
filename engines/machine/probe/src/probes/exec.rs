//! Executed programs, failures to execute one, and exits.

use std::{collections::HashMap, os::unix::process::ExitStatusExt, process::ExitStatus, time::Duration};

use bytemuck::{Pod, Zeroable};
use qd_core::{Record, Severity, Value, filter::FieldType};
use qd_os::text::shell_quote;
use qd_probe_loader::{Header, KernelClock, LoadError, Target, c_string, include_bytes_aligned, split_event};

use super::{Decoder, PID, PROCESS, RingSource, TID, UID, known_id, process_fields};
use crate::{
    EventField, EventKind, EventSource,
    event::field,
    names::{outcome, signal_name},
};

const EXIT: u32 = 1;
/// The most processes whose command is kept for their exit.
const MAX_COMMANDS: usize = 4096;

/// The probe's name and fields.
pub const KIND: EventKind = EventKind {
    name: "exec",
    fields: &[
        PID,
        field("ppid", FieldType::Number, 7, "the parent's process ID"),
        field("event", FieldType::Keyword, 5, "exec or exit"),
        field(
            "result",
            FieldType::Keyword,
            8,
            "ok, the error of exec, `exit N`, or the fatal signal",
        ),
        field(
            "duration",
            FieldType::Duration,
            8,
            "the time from the process's fork to its exit",
        ),
        field("command", FieldType::Text, 60, "the arguments, quoted as for a shell"),
        field("path", FieldType::Keyword, 0, "the executed file"),
        field("truncated", FieldType::Bool, 0, "whether arguments are missing"),
        field("status", FieldType::Number, 0, "the exit status"),
        field(
            "core_dumped",
            FieldType::Bool,
            0,
            "whether the fatal signal caused a core dump",
        ),
        EventField { width: 0, ..PROCESS },
        TID,
        UID,
    ],
};

#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct ProcessEvent {
    header: Header,
    start_time: u64,
    parent: u32,
    result: i32,
    path_length: u32,
    is_truncated: u32,
}

/// Attaches the probe.
pub fn start(target: &Target) -> Result<Box<dyn EventSource>, LoadError> {
    let programs = [
        ("process_exit", "sched_process_exit"),
        ("exec_success", "sched_process_exec"),
        ("exec_failure", "sys_exit"),
    ];
    let calls = [libc::SYS_execve, libc::SYS_execveat];
    let probe = super::attach(
        include_bytes_aligned!("../../bpf/exec.bpf.o"),
        &calls,
        &programs,
        target,
    )?;
    let mut source = RingSource::new(probe, decoder())?;
    // A process may have executed another program during the pause.
    source.reset = |source| {
        source.decode = decoder();
        Ok(())
    };
    Ok(Box::new(source))
}

fn decoder() -> Decoder {
    let mut decoder = ExecDecoder::default();
    Box::new(move |bytes, clock| decoder.decode(bytes, clock))
}

#[derive(Default)]
struct ExecDecoder {
    /// The command of each running process, by its ID and start time.
    commands: HashMap<(u32, u64), Value>,
}

impl ExecDecoder {
    fn decode(&mut self, bytes: &[u8], clock: KernelClock) -> Option<Record> {
        let (event, text) = split_event::<ProcessEvent>(bytes)?;
        let (severity, mut fields) = if event.header.kind == EXIT {
            self.exit(&event)
        } else {
            self.exec(&event, text)?
        };
        fields.push(("ppid", known_id(event.parent)));
        fields.extend(process_fields(&event.header));
        Some(KIND.record(clock.timestamp(event.header.time), severity, fields))
    }

    fn exec(&mut self, event: &ProcessEvent, text: &[u8]) -> Option<(Severity, Vec<(&'static str, Value)>)> {
        let (path, arguments) = text.split_at_checked(event.path_length as usize)?;
        let is_truncated = event.is_truncated != 0;
        let words = arguments
            .split_inclusive(|byte| *byte == 0)
            .map(|word| shell_quote(&c_string(word)).into_owned());
        let command: Value = words
            .chain(is_truncated.then(|| "\u{2026}".to_owned()))
            .collect::<Vec<_>>()
            .join(" ")
            .into();
        if event.result == 0 {
            if self.commands.len() >= MAX_COMMANDS {
                self.commands.clear();
            }
            self.commands
                .insert((event.header.pid, event.start_time), command.clone());
        }
        let (result, severity) = outcome(event.result);
        let fields = vec![
            ("event", "exec".into()),
            ("result", result),
            ("command", command),
            ("path", (!path.is_empty()).then(|| c_string(path).into_owned()).into()),
            ("truncated", is_truncated.then_some(true).into()),
        ];
        Some((severity, fields))
    }

    fn exit(&mut self, event: &ProcessEvent) -> (Severity, Vec<(&'static str, Value)>) {
        let status = ExitStatus::from_raw(event.result);
        let result = match (status.code(), status.signal()) {
            (Some(0), _) => Some("ok".to_owned()),
            (Some(code), _) => Some(format!("exit {code}")),
            (None, signal) => signal.map(signal_name),
        };
        let command = self.commands.remove(&(event.header.pid, event.start_time));
        let command = command.unwrap_or_else(|| format!("[{}]", c_string(&event.header.comm)).into());
        let fields = vec![
            ("event", "exit".into()),
            ("result", result.into()),
            (
                "duration",
                Duration::from_nanos(event.header.time.saturating_sub(event.start_time)).into(),
            ),
            ("command", command),
            ("status", status.code().map(i32::unsigned_abs).into()),
            ("core_dumped", status.core_dumped().then_some(true).into()),
        ];
        (
            if status.success() {
                Severity::Info
            } else {
                Severity::Warn
            },
            fields,
        )
    }
}
