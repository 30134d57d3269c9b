//! A user's own eBPF object: its listing, attachment by section name, and its maps and events as hex.

mod buffers;
mod file;
mod hook;
mod maps;

use std::time::{Duration, Instant};

use aya::{Ebpf, EbpfLoader, programs::links::FdLink};
use qd_core::{Bytes, Clock, RealClock, Record, Severity, Value, filter::FieldType};
use qd_probe_loader::{Capability, LoadError, Progress, require};

pub use file::{MapEntry, ObjectFile, ProgramEntry};

use crate::{EventKind, EventSource, event::field, probes::xdp::Interface};
use buffers::Buffers;
use hook::Hook;
use maps::MapWatcher;

const MAP_INTERVAL: Duration = Duration::from_secs(1);
const MAX_SHOWN_BYTES: usize = 1024;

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
    ],
};

fn hex(bytes: &[u8]) -> String {
    let digits = bytes
        .iter()
        .take(MAX_SHOWN_BYTES)
        .flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn record(map: &str, event: &str, key: Option<&[u8]>, data: Option<&[u8]>, cpu: Option<u32>) -> Record {
    let fields: [(&str, Value); _] = [
        ("map", map.into()),
        ("event", event.into()),
        ("key", key.map(hex).into()),
        ("data", data.map(hex).into()),
        ("length", data.map(|data| Bytes(data.len() as u64)).into()),
        ("cpu", cpu.into()),
    ];
    KIND.record(RealClock::new().now().wall, Severity::Info, fields)
}

struct ObjectSource {
    /// The programs, and the links that they do not own.
    attached: Option<(Ebpf, Vec<FdLink>)>,
    interface: Option<Interface>,
    buffers: Buffers,
    maps: Vec<MapWatcher>,
    read_at: Instant,
    notices: Vec<String>,
}

/// Loads every program whose section names a hook, and then attaches them. An XDP program needs `interface`.
pub fn start(file: &ObjectFile, interface: Option<&str>) -> Result<Box<dyn EventSource>, LoadError> {
    let refuse = |reason: String| {
        Err(LoadError::Target(format!(
            "cannot attach {}: {reason}",
            file.path.display()
        )))
    };
    if let Some(map) = file.maps.iter().find(|map| map.is_pinned) {
        return refuse(format!("map `{}` requests pinning, and qd pins nothing", map.name));
    }
    let interface = interface.map(Interface::find).transpose()?;
    let (mut hooks, mut notices) = (Vec::new(), Vec::new());
    for program in &file.programs {
        match Hook::from_section(&program.section, interface.as_ref()) {
            Ok(hook) => hooks.push((program.name.as_str(), hook)),
            Err(error) => notices.push(format!("program `{}` is not attached: {error}", program.name)),
        }
    }
    if hooks.is_empty() {
        return refuse(
            notices
                .into_iter()
                .next()
                .unwrap_or_else(|| "it has no programs".to_owned()),
        );
    }
    let has_xdp = hooks.iter().any(|(_, hook)| matches!(hook, Hook::Xdp(_)));
    if interface.is_some() && !has_xdp {
        return refuse("--interface applies only to an XDP program, and it has none".to_owned());
    }
    require(
        &Capability::TRACING
            .into_iter()
            .chain(has_xdp.then_some(Capability::NetAdmin))
            .collect::<Vec<_>>(),
    )?;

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
                    (!entry.is_constant()).then(|| format!("map `{}` ({}) is not shown", entry.name, entry.kind)),
                );
                buffers.hold(*map);
            }
        }
    }
    let mut links = Vec::new();
    for (name, hook) in &hooks {
        links.extend(hook.attach(&mut ebpf, name)?);
    }
    drop(hooks);
    Ok(Box::new(ObjectSource {
        attached: Some((ebpf, links)),
        interface,
        buffers,
        maps,
        read_at: Instant::now(),
        notices,
    }))
}

impl ObjectSource {
    fn read_maps(&mut self, emit: &mut dyn FnMut(Record)) {
        self.notices
            .extend(self.maps.iter_mut().filter_map(|map| map.report_changes(emit)));
        self.read_at = Instant::now();
    }
}

impl Progress for ObjectSource {
    fn lost(&self) -> u64 {
        self.buffers.lost
    }

    fn target_end(&mut self) -> Option<String> {
        self.interface.as_ref()?.end()
    }
}

impl EventSource for ObjectSource {
    fn poll(&mut self, timeout: Duration, emit: &mut dyn FnMut(Record)) -> Result<(), LoadError> {
        self.buffers.wait(timeout)?;
        self.buffers.read(emit);
        if self.read_at.elapsed() >= MAP_INTERVAL {
            self.read_maps(emit);
        }
        Ok(())
    }

    fn finish(&mut self, emit: &mut dyn FnMut(Record)) {
        self.attached = None;
        while self.buffers.read(emit) > 0 {}
        self.read_maps(emit);
    }

    fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notices)
    }
}
