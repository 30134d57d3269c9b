//! The built-in event probes. Each module decodes the events of the object with its name in `bpf/`.

pub mod block;
pub mod exec;
pub mod open;
pub mod signal;
pub mod tcp;
pub mod xdp;

use std::time::Duration;

use qd_core::{Record, Value, filter::FieldType};
use qd_probe_loader::{
    Budget, Header, KernelClock, LoadError, Object, Overhead, Probe, Progress, Target, Throttle, c_string,
};

use crate::{EventField, EventSource, event::field};

const PID: EventField = field("pid", FieldType::Number, 7, "the process ID");
const PROCESS: EventField = field("process", FieldType::Keyword, 15, "the name of the process");
const TID: EventField = field("tid", FieldType::Number, 0, "the thread ID");
const UID: EventField = field("uid", FieldType::Number, 0, "the real user ID");

/// Returns the fields `pid`, `process`, `tid` and `uid`. A process outside qd's pid namespace has no IDs.
fn process_fields(header: &Header) -> [(&'static str, Value); 4] {
    [
        ("pid", known_id(header.pid)),
        ("process", c_string(&header.comm).as_ref().into()),
        ("tid", known_id(header.tid)),
        ("uid", header.uid.into()),
    ]
}

fn known_id(id: u32) -> Value {
    (id != 0).then_some(id).into()
}

/// Loads an object whose global `calls` has system call numbers, and attaches its programs to their tracepoints.
fn attach(
    bytes: &[u8],
    calls: &[libc::c_long],
    programs: &[(&str, &str)],
    target: &Target,
) -> Result<Probe, LoadError> {
    let calls: Vec<_> = calls.iter().map(|number| *number as i32).collect();
    let object = Object {
        bytes,
        globals: &[("calls", bytemuck::cast_slice(&calls))],
        ..Object::default()
    };
    let mut probe = Probe::load(&object, target)?;
    for (program, tracepoint) in programs {
        probe.attach(program, tracepoint)?;
    }
    Ok(probe)
}

type Decoder = Box<dyn FnMut(&[u8], KernelClock) -> Option<Record>>;

/// A probe with one record for each event in its ring buffer.
struct RingSource {
    probe: Probe,
    decode: Decoder,
    undecoded: u64,
    throttle: Throttle,
    /// Forgets the state that a pause has made stale.
    reset: fn(&mut Self) -> Result<(), LoadError>,
}

impl RingSource {
    fn new(mut probe: Probe, decode: Decoder) -> Result<Self, LoadError> {
        Ok(Self {
            throttle: Throttle::new(&mut probe)?,
            probe,
            decode,
            undecoded: 0,
            reset: |_| Ok(()),
        })
    }

    fn read<T>(
        &mut self,
        emit: &mut dyn FnMut(Record),
        read: impl FnOnce(&mut Probe, &mut dyn FnMut(&[u8])) -> T,
    ) -> T {
        let clock = self.probe.clock();
        read(&mut self.probe, &mut |bytes| match (self.decode)(bytes, clock) {
            Some(record) => emit(record),
            None => self.undecoded += 1,
        })
    }
}

impl Progress for RingSource {
    fn lost(&self) -> u64 {
        self.probe.lost() + self.undecoded
    }

    fn target_end(&mut self) -> Option<String> {
        self.probe.target_end()
    }

    fn overhead(&self) -> Option<Overhead> {
        Some(self.throttle.overhead())
    }

    fn set_budget(&mut self, budget: Budget) {
        self.throttle.set_budget(budget);
    }

    fn enforce_budget(&mut self) {
        if self.throttle.try_pause() {
            self.probe.pause();
        }
    }
}

impl EventSource for RingSource {
    fn poll(&mut self, timeout: Duration, emit: &mut dyn FnMut(Record)) -> Result<(), LoadError> {
        let timeout = self.throttle.limit_wait(timeout);
        let count = self.read(emit, |probe, handle| probe.poll(timeout, handle))?;
        if count == 0 && self.throttle.should_resume() {
            (self.reset)(self)?;
            self.probe.resume()?;
            self.throttle.resume();
        }
        self.enforce_budget();
        Ok(())
    }

    fn finish(&mut self, emit: &mut dyn FnMut(Record)) {
        self.read(emit, |probe, handle| probe.finish(handle));
        self.throttle.measure();
    }
}
