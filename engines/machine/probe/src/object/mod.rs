//! A user's own eBPF object: its listing, the attachment of its programs, and its maps, events and logs.

mod aya_log;
mod btf;
mod buffers;
mod bytes;
mod classifier;
mod declared;
mod decoder;
mod file;
mod hook;
mod maps;
mod options;
mod plan;
mod value;

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use aya::{Ebpf, EbpfLoader};
use qd_core::{Record, filter::FieldType};
use qd_probe_loader::{Capability, LoadError, Progress, require};

pub use file::{MapEntry, ObjectFile, ProgramEntry};
pub use options::{Assignment, ObjectOptions, ParseAssignmentError};

use crate::{EventKind, EventSource, event::field};
use buffers::Buffers;
use decoder::Decoder;
use hook::Attachments;
use maps::MapWatcher;
use plan::Plan;

const MAP_INTERVAL: Duration = Duration::from_secs(1);

/// The probe's name and fields.
pub const KIND: EventKind = EventKind {
    name: "object",
    fields: &[
        field("map", FieldType::Keyword, 15, "the name of the map"),
        field(
            "event",
            FieldType::Keyword,
            7,
            "ring or perf for an event; entry or removed for a map's element",
        ),
        field("key", FieldType::Keyword, 16, "the element's key, as hex"),
        field(
            "data",
            FieldType::Text,
            64,
            "the first 1,024 bytes of the event or value, as hex",
        ),
        field("length", FieldType::Bytes, 0, "the size of the event or value"),
        field(
            "cpu",
            FieldType::Number,
            0,
            "the CPU of a perf event, or of a per-CPU value",
        ),
        field("key_text", FieldType::Keyword, 0, "the key, decoded by its BTF type"),
        field(
            "text",
            FieldType::Text,
            0,
            "the event or value, decoded by its BTF type, or the log message",
        ),
        field(
            "log_target",
            FieldType::Keyword,
            0,
            "the target of a log message; by default its module",
        ),
        field("file", FieldType::Keyword, 0, "the source file of a log message"),
        field("line", FieldType::Number, 0, "the source line of a log message"),
    ],
};

struct ObjectSource {
    /// The programs, which own most of their links. `None` once they are detached.
    ebpf: Option<Ebpf>,
    attachments: Attachments,
    decoder: Decoder,
    buffers: Buffers,
    maps: Vec<MapWatcher>,
    read_at: Instant,
    notices: Vec<String>,
}

/// Loads every program that has a hook in `options` or in its section, and then attaches them.
///
/// After an error nothing stays attached.
pub fn start(file: &ObjectFile, options: &ObjectOptions) -> Result<Box<dyn EventSource>, LoadError> {
    let refusal = |reason: &dyn Display| LoadError::Target(format!("cannot attach {}: {reason}", file.path.display()));
    if let Some(map) = file.maps.iter().find(|map| map.is_pinned) {
        return Err(refusal(&format!(
            "map `{}` requests pinning, and qd pins nothing",
            map.name
        )));
    }
    let Plan { hooks, mut notices } = Plan::new(&file.programs, options).map_err(|error| refusal(&error))?;
    let decoder = Decoder::new(file, &options.types).map_err(|error| refusal(&error))?;
    for (_, hook) in &hooks {
        hook.check_target()?;
    }
    let mut capabilities = Capability::TRACING.to_vec();
    if hooks.iter().any(|(_, hook)| hook.needs_net_admin()) {
        capabilities.push(Capability::NetAdmin);
    }
    require(&capabilities)?;

    let ebpf = file.guard(|| EbpfLoader::new().allow_unsupported_maps().load(&file.bytes))?;
    let mut ebpf = ebpf.map_err(|error| LoadError::from_object(&error))?;
    let mut btf = None;
    for (name, hook) in &hooks {
        hook.load(&mut ebpf, name, &mut btf)?;
    }
    let (mut buffers, mut maps) = (Buffers::default(), Vec::new());
    for entry in &file.maps {
        let Some(map) = ebpf.take_map(&entry.name) else {
            continue;
        };
        let Some(map) = buffers.add(&entry.name, map)? else {
            continue;
        };
        match MapWatcher::new(entry, map) {
            Ok(watcher) => maps.push(watcher),
            Err(map) => {
                notices.extend(
                    (!entry.is_internal()).then(|| format!("map `{}` ({}) is not shown", entry.name, entry.kind)),
                );
                buffers.hold(*map);
            }
        }
    }
    let mut attachments = Attachments::default();
    for (name, hook) in &hooks {
        hook.attach(&mut ebpf, name, &mut attachments)?;
    }
    notices.append(&mut attachments.notices);
    Ok(Box::new(ObjectSource {
        ebpf: Some(ebpf),
        attachments,
        decoder,
        buffers,
        maps,
        read_at: Instant::now(),
        notices,
    }))
}

impl ObjectSource {
    fn read_maps(&mut self, emit: &mut dyn FnMut(Record)) {
        self.notices.extend(
            self.maps
                .iter_mut()
                .filter_map(|map| map.report_changes(&self.decoder, emit)),
        );
        self.read_at = Instant::now();
    }
}

impl Progress for ObjectSource {
    fn lost(&self) -> u64 {
        self.buffers.lost
    }

    fn target_end(&mut self) -> Option<String> {
        self.attachments.target_end()
    }
}

impl EventSource for ObjectSource {
    fn poll(&mut self, timeout: Duration, emit: &mut dyn FnMut(Record)) -> Result<(), LoadError> {
        self.buffers.wait(timeout)?;
        self.buffers.read(&mut self.decoder, emit);
        if self.read_at.elapsed() >= MAP_INTERVAL {
            self.read_maps(emit);
        }
        Ok(())
    }

    fn finish(&mut self, emit: &mut dyn FnMut(Record)) {
        self.ebpf = None;
        self.attachments.links.clear();
        while self.buffers.read(&mut self.decoder, emit) > 0 {}
        self.read_maps(emit);
    }

    fn take_notices(&mut self) -> Vec<String> {
        self.notices.append(&mut self.decoder.notices);
        std::mem::take(&mut self.notices)
    }
}
