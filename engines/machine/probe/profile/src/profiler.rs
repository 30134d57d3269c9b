//! Samples every online CPU, and counts the distinct stacks.

use std::{
    collections::HashMap,
    rc::Rc,
    time::{Duration, Instant},
};

use aya::programs::{
    PerfEvent,
    perf_event::{PerfEventConfig, PerfEventScope, SamplePolicy, SoftwareEvent},
};
use bytemuck::{Pod, Zeroable};
use qd_probe_loader::{
    Header, LoadError, Object, Probe, Progress, Target, c_string, include_bytes_aligned, split_event,
};
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::{
    Batch, Quality, Stack, frame,
    symbols::{ImageId, Symbols, Unwind},
};

/// The default sampling rate in Hz. It is not round, so that sampling does not run in step with timers.
pub const DEFAULT_FREQUENCY: u32 = 99;
/// The highest sampling rate in Hz.
pub const MAX_FREQUENCY: u32 = 5000;

const PROGRAM: &str = "sample_stacks";
const MAX_SAMPLE_RATE: &str = "/proc/sys/kernel/perf_event_max_sample_rate";
/// The text of the stacks that wait for [`Profiler::take_batches`]. Further new stacks count as lost.
const MAX_PENDING_BYTES: usize = 64 << 20;
/// A batch is closed once its frames have this much text, which keeps JSON lines short.
const BATCH_BYTES: usize = 512 << 10;

/// `struct sample` of `profile.bpf.c`, without its frames.
#[derive(Clone, Copy, Pod, Zeroable)]
#[repr(C)]
struct Sample {
    header: Header,
    started: u64,
    layout: [u64; 3],
    execs: u32,
    kernel_frames: u32,
}

/// The samples since the last batch.
#[derive(Default)]
struct Pending {
    stacks: HashMap<Vec<Rc<str>>, u64>,
    bytes: usize,
    quality: Quality,
}

fn text_bytes(frames: &[Rc<str>]) -> usize {
    frames.iter().map(|frame| frame.len() + size_of::<Rc<str>>()).sum()
}

impl Pending {
    fn add(&mut self, symbols: &mut Symbols, event: &[u8]) {
        let Some((sample, addresses)) = split_event::<Sample>(event) else {
            self.quality.lost += 1;
            return;
        };
        let addresses = Vec::from_iter(addresses.as_chunks().0.iter().copied().map(u64::from_ne_bytes));
        let (kernel, user) = addresses.split_at(addresses.len().min(sample.kernel_frames as usize));
        let image = ImageId {
            pid: sample.header.pid,
            execs: sample.execs,
            started: sample.started,
            layout: sample.layout,
        };
        let mut frames = vec![frame::bounded(&c_string(&sample.header.comm)).into()];
        // The kernel's workers within a process, such as those of io_uring, have a user instruction pointer of 0.
        let has_user_stack = user.first().is_some_and(|address| *address != 0);
        let unwind = has_user_stack.then(|| symbols.push_user(image, sample.header.tid, user, &mut frames));
        symbols.push_kernel(kernel, &mut frames);

        if let Some(count) = self.stacks.get_mut(&frames) {
            *count += 1;
        } else if self.bytes < MAX_PENDING_BYTES {
            self.bytes += text_bytes(&frames);
            self.stacks.insert(frames, 1);
        } else {
            self.quality.lost += 1;
            return;
        }
        match unwind {
            Some(Unwind::Complete) => self.quality.checked += 1,
            Some(Unwind::Broken(placeholder)) => {
                self.quality.checked += 1;
                self.quality.broken += 1;
                self.quality.add_broken_in(placeholder.trim_matches(['[', ']']), 1);
            }
            Some(Unwind::Unresolved) => self.quality.unresolved += 1,
            Some(Unwind::Undecided) | None => {}
        }
    }
}

/// A running profiler. Dropping it stops the sampling.
pub struct Profiler {
    probe: Probe,
    symbols: Symbols,
    pending: Pending,
    frequency: u32,
    reported_lost: u64,
    /// The end of the interval that batches have covered.
    reported_until: Instant,
    finished: Option<Instant>,
}

impl Profiler {
    /// Starts sampling `target` at `frequency` Hz on each CPU that is online now.
    ///
    /// Raises the process's soft limit on open files, since every CPU and every mapped file takes descriptors.
    pub fn start(target: &Target, frequency: u32) -> Result<Self, LoadError> {
        let setting = std::fs::read_to_string(MAX_SAMPLE_RATE).ok();
        let limit = setting.and_then(|text| text.trim().parse().ok());
        let limit = limit.unwrap_or(MAX_FREQUENCY).min(MAX_FREQUENCY);
        if !(1..=limit).contains(&frequency) {
            let cause = if limit < MAX_FREQUENCY {
                ", the value of kernel.perf_event_max_sample_rate"
            } else {
                ""
            };
            return Err(LoadError::Target(format!(
                "invalid frequency {frequency}: expected 1-{limit}{cause}"
            )));
        }
        let object = Object {
            bytes: include_bytes_aligned!("../bpf/profile.bpf.o"),
            ..Object::default()
        };
        // The rate of samples is fixed, so those of the displaying process cannot feed back.
        let target = Target {
            excluded_pid: None,
            ..target.clone()
        };
        let mut probe = Probe::load(&object, &target)?;
        let mut files = getrlimit(Resource::Nofile);
        files.current = files.maximum;
        let _unchanged = setrlimit(Resource::Nofile, files);
        let symbols = Symbols::new();

        let cpus =
            aya::util::online_cpus().map_err(|(path, error)| LoadError::failed(format!("read {path}"), &error))?;
        let program = probe.program::<PerfEvent>(PROGRAM)?;
        program
            .load()
            .map_err(|error| LoadError::from_program(PROGRAM, error))?;
        for cpu in cpus {
            let event = PerfEventConfig::Software(SoftwareEvent::CpuClock);
            let (scope, rate) = (
                PerfEventScope::AllProcessesOneCpu { cpu },
                SamplePolicy::Frequency(frequency.into()),
            );
            program
                .attach(event, scope, rate, false)
                .map_err(|error| LoadError::failed(format!("sample CPU {cpu}"), &error))?;
        }
        Ok(Self {
            probe,
            symbols,
            pending: Pending::default(),
            frequency,
            reported_lost: 0,
            reported_until: Instant::now(),
            finished: None,
        })
    }

    /// Returns false if kernel frames have no names, because `/proc/kallsyms` is missing or hides its addresses.
    #[must_use]
    pub fn has_kernel_symbols(&self) -> bool {
        self.symbols.has_kernel_symbols()
    }

    /// Waits up to `timeout` for samples and resolves them. Call it continuously: once a process has exited, its
    /// addresses cannot be resolved.
    pub fn poll(&mut self, timeout: Duration) -> Result<(), LoadError> {
        let handle = |event: &[u8]| self.pending.add(&mut self.symbols, event);
        self.probe.poll(timeout, handle).map(drop)
    }

    /// Stops sampling and resolves the remaining samples, which [`Profiler::take_batches`] then returns.
    pub fn finish(&mut self) {
        self.finished.get_or_insert_with(Instant::now);
        self.probe.finish(|event| self.pending.add(&mut self.symbols, event));
    }

    /// Returns the time that the next batch would cover.
    #[must_use]
    pub fn pending_time(&self) -> Duration {
        self.finished
            .unwrap_or_else(Instant::now)
            .duration_since(self.reported_until)
    }

    /// Takes the samples since the last call, as at least one batch. The first has the interval and the quality counts.
    pub fn take_batches(&mut self) -> Vec<Batch> {
        let Pending {
            stacks, mut quality, ..
        } = std::mem::take(&mut self.pending);
        let lost = self.probe.lost().max(self.reported_lost);
        quality.lost += lost - std::mem::replace(&mut self.reported_lost, lost);
        let interval_ms = self.pending_time().as_millis() as u64;
        self.reported_until += Duration::from_millis(interval_ms);
        let empty = Batch {
            frequency: self.frequency,
            ..Batch::default()
        };
        let mut batch = Batch {
            interval_ms,
            quality,
            ..empty.clone()
        };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        for (frames, count) in stacks {
            if bytes >= BATCH_BYTES {
                batches.push(std::mem::replace(&mut batch, empty.clone()));
                bytes = 0;
            }
            bytes += text_bytes(&frames);
            batch.samples += count;
            let frames = frames.iter().map(|frame| frame.to_string()).collect();
            batch.stacks.push(Stack { frames, count });
        }
        batches.push(batch);
        if self.finished.is_none() {
            self.symbols.trim();
        }
        batches
    }
}

impl Progress for Profiler {
    fn lost(&self) -> u64 {
        self.probe.lost()
    }

    fn target_end(&mut self) -> Option<String> {
        self.probe.target_end()
    }
}
