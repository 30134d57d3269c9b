//! Turns sampled addresses into frames, and decides whether a user stack is complete.

mod files;
mod go;
mod kernel;
mod maps;
mod perf_map;
mod process;

use std::{
    collections::HashMap,
    rc::Rc,
    time::{Duration, Instant},
};

use crate::frame::{FrameKind, UNKNOWN};
use files::FileCache;
use kernel::KernelSymbols;
pub(crate) use process::ImageId;
use process::{Location, Process};

const MAX_PROCESSES: usize = 1024;
const MAX_PROCESS_BYTES: usize = 96 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of frames that the BPF program records of each stack.
const MAX_FRAMES: usize = 127;
const TRUNCATED: &str = "[truncated]";

/// The functions in which programs, threads and coroutines start, without leading underscores.
const ENTRY_POINTS: [&str; 22] = [
    "main",
    "start",
    "libc_start_main",
    "libc_start_main_impl",
    "libc_start_call_main",
    "libc_start_main_stage2",
    "start_thread",
    "start_context",
    "clone",
    "clone3",
    "dl_start",
    "dl_start_user",
    "runtime.goexit",
    "runtime.goexit.abi0",
    "runtime.mcall",
    "runtime.clone",
    "runtime.clone.abi0",
    "runtime.rt0_go",
    "runtime.mstart",
    "runtime.mstart.abi0",
    "runtime.morestack",
    "runtime.morestack.abi0",
];

/// The result of following a user stack's frame pointers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Unwind {
    /// It reaches the entry point of its thread.
    Complete,
    /// It ends early, in the file with this placeholder frame, or lacks the functions of the runtime with this label.
    Broken(Rc<str>),
    /// It is too deep to record, or it has no symbols by which to recognise an entry point.
    Undecided,
    /// The process's memory map is not known.
    Unresolved,
}

pub(crate) struct Symbols {
    kernel: KernelSymbols,
    files: FileCache,
    processes: HashMap<ImageId, Process>,
}

impl Symbols {
    pub(crate) fn new() -> Self {
        Self {
            kernel: KernelSymbols::load(),
            files: FileCache::default(),
            processes: HashMap::new(),
        }
    }

    pub(crate) fn has_kernel_symbols(&self) -> bool {
        self.kernel.is_available
    }

    /// Appends the frames of a kernel stack, outermost first. `addresses` starts with the innermost.
    pub(crate) fn push_kernel(&mut self, addresses: &[u64], frames: &mut Vec<Rc<str>>) {
        for address in call_sites(addresses).rev() {
            push_frame(frames, self.kernel.name(address));
        }
    }

    /// Appends the frames of a user stack of thread `tid`, outermost first. `addresses` starts with the innermost.
    pub(crate) fn push_user(&mut self, id: ImageId, tid: u32, addresses: &[u64], frames: &mut Vec<Rc<str>>) -> Unwind {
        let now = Instant::now();
        if self.processes.len() >= MAX_PROCESSES && !self.processes.contains_key(&id) {
            self.evict_process();
        }
        let process = self.processes.entry(id).or_insert_with(|| Process::new(id, now));
        process.refresh(tid, addresses.first().copied().unwrap_or_default(), now);
        // Without frame pointers the kernel follows arbitrary data. Nothing after the first invalid address is a frame.
        let stack: Vec<_> = call_sites(addresses)
            .map_while(|address| process.locate(address, &mut self.files, now))
            .collect();
        let is_truncated = stack.len() >= MAX_FRAMES;
        frames.extend(is_truncated.then(|| TRUNCATED.into()));
        let unwind = if stack.iter().any(|location| location.lacks_perf_map) {
            Unwind::Broken(process.runtime().label.into())
        } else if is_truncated {
            Unwind::Undecided
        } else {
            classify(&stack, || process.has_c_library())
        };
        if stack.is_empty() {
            frames.push(UNKNOWN.into());
        }
        for location in stack.into_iter().rev() {
            push_frame(frames, location.symbol.unwrap_or(location.placeholder));
        }
        unwind
    }

    /// Drops what has not been used for a while, and what exceeds the memory limit.
    pub(crate) fn trim(&mut self) {
        let now = Instant::now();
        self.processes
            .retain(|_, process| now.duration_since(process.used) < IDLE_TIMEOUT);
        while self.processes.values().map(Process::memory_bytes).sum::<usize>() > MAX_PROCESS_BYTES {
            self.evict_process();
        }
        self.files.close_idle(now);
        self.kernel.reload_if_old(now);
    }

    fn evict_process(&mut self) {
        let oldest = self.processes.iter().min_by_key(|(_, process)| process.used);
        if let Some(id) = oldest.map(|(id, _)| *id) {
            self.processes.remove(&id);
        }
    }
}

/// Moves return addresses back into their call instruction, which may be the last one of its function.
fn call_sites(addresses: &[u64]) -> impl DoubleEndedIterator<Item = u64> {
    let site = |(index, address): (usize, &u64)| address.saturating_sub(u64::from(index > 0));
    addresses.iter().enumerate().map(site)
}

/// Appends a frame. Consecutive frames without a symbol in the same file become one.
fn push_frame(frames: &mut Vec<Rc<str>>, frame: Rc<str>) {
    let is_placeholder = FrameKind::split(&frame).0.starts_with('[');
    if !is_placeholder || frames.last() != Some(&frame) {
        frames.push(frame);
    }
}

/// Classifies a stack that starts with its innermost frame.
fn classify(stack: &[Location], has_c_library: impl FnOnce() -> bool) -> Unwind {
    let is_entry = |name: &str| ENTRY_POINTS.contains(&name.trim_start_matches('_'));
    match stack {
        [] => Unwind::Unresolved,
        [.., outermost] if outermost.symbol.as_deref().is_some_and(is_entry) => Unwind::Complete,
        [.., _, outermost] if outermost.is_in_c_library && outermost.symbol.is_none() => {
            // A stripped C library has no symbols for the functions that call `main` and start threads.
            if stack.iter().any(|location| !location.is_in_c_library) {
                Unwind::Complete
            } else {
                Unwind::Broken(Rc::clone(&outermost.placeholder))
            }
        }
        _ if stack.iter().any(|location| location.symbol.as_deref() == Some("main")) => Unwind::Complete,
        [.., _, outermost] if outermost.symbol.is_none() && !has_c_library() => Unwind::Undecided,
        [.., outermost] => Unwind::Broken(Rc::clone(&outermost.placeholder)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Classifies frames given as `file:symbol`, innermost first.
    fn unwind(frames: &str, has_c_library: bool) -> Unwind {
        let location = |frame: &str| {
            let (file, symbol) = frame.split_once(':').unwrap();
            Location {
                symbol: (!symbol.is_empty()).then(|| symbol.into()),
                placeholder: file.into(),
                is_in_c_library: file == "libc",
                lacks_perf_map: false,
            }
        };
        classify(&Vec::from_iter(frames.split_whitespace().map(location)), || {
            has_c_library
        })
    }

    #[test]
    fn a_stack_is_complete_if_it_reaches_an_entry_point() {
        for frames in [
            "app:work app:main",
            "app:work libc:start_thread",
            "app: app: libc:",
            "app:f libc: libc:",
        ] {
            assert_eq!(unwind(frames, true), Unwind::Complete, "{frames}");
        }
        for (frames, file) in [
            ("app:work", "app"),
            ("libc:", "libc"),
            ("libc: libc:", "libc"),
            ("libc:read app:", "app"),
        ] {
            assert_eq!(unwind(frames, true), Unwind::Broken(file.into()), "{frames}");
        }
        assert_eq!(unwind("static: static:", false), Unwind::Undecided);
        assert_eq!(unwind("static:", false), Unwind::Broken("static".into()));
        assert_eq!(unwind("", true), Unwind::Unresolved);
    }
}
