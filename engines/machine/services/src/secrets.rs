//! Reads the values of services' secrets, so that this process masks them in the output that it quotes.
//!
//! The values go to [`SecretValues::install`] and nowhere else.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    sync::{Arc, LazyLock, Mutex, PoisonError},
    time::{Duration, Instant},
};

use qd_catalog::{Catalog, Role};
use qd_host_model::{Process, Sample, Unit};
use qd_inspect::ProcessDir;
use qd_os::{blocking::BlockingCall, process::Field};
use qd_redact::SecretValues;

use crate::{
    is_console, main_process,
    settings::{Launch, supervised_programs},
};

/// The time after which the same settings are read again. A new process has its environment read at once.
const REREAD_INTERVAL: Duration = Duration::from_secs(300);
/// A host engine passes a sample each second. Without one, [`read_started_secrets`] covers the time between samples.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(15);
/// `PF_KTHREAD`.
const KERNEL_THREAD_FLAG: u64 = 0x0020_0000;
/// The most programs whose files one call reads. Builds start many programs, and services are older than those.
const MAX_FIRST_READS: usize = 512;
const MAX_LATER_READS: usize = 32;

/// The times at which sources were read, by a hash whose key never leaves this process.
#[derive(Default)]
struct ReadTimes {
    hasher: RandomState,
    times: HashMap<u64, Instant>,
    /// The last sample of [`read_secrets`], and when that returned.
    sample: Option<(Arc<Sample>, Instant)>,
    /// The number of programs whose files [`read_started_secrets`] has read since then.
    later_reads: usize,
}

static READ_TIMES: LazyLock<Mutex<ReadTimes>> = LazyLock::new(Mutex::default);

fn with_read_times<T>(access: impl FnOnce(&mut ReadTimes) -> T) -> T {
    access(&mut READ_TIMES.lock().unwrap_or_else(PoisonError::into_inner))
}

fn is_read(source: impl Hash) -> bool {
    with_read_times(|read| read.times.contains_key(&read.hasher.hash_one(source)))
}

/// Marks a source as read, and returns whether it was not. The mark comes first, so one that blocks is not tried again.
fn claim(source: impl Hash) -> bool {
    with_read_times(|read| {
        let key = read.hasher.hash_one(source);
        let is_new = !read.times.contains_key(&key);
        read.times.entry(key).or_insert_with(Instant::now);
        is_new
    })
}

/// Returns the processes that stand for their programs.
fn programs(sample: &Sample) -> impl Iterator<Item = &Arc<Process>> {
    // Reading the environment of a process in uninterruptible sleep can block.
    let is_readable = |process: &&Arc<Process>| !process.info.is_kernel_thread && !matches!(process.state, 'D' | 'Z');
    let is_main = |process: &&Arc<Process>| main_process(sample, process).id == process.id;
    let unread = sample.processes.iter().filter(|process| !is_read(process_key(process)));
    unread
        .filter(is_readable)
        .filter(is_main)
        .filter(|process| !is_console(sample, process))
}

/// Identifies a process until it runs another program, which may have another environment.
fn process_key(process: &Process) -> impl Hash {
    (process.id.pid, process.id.start_ticks, &process.info.name)
}

/// Returns the units that have failed or are being restarted. Their last output remains, but no process to examine.
fn failing_units(sample: &Sample) -> impl Iterator<Item = &Unit> {
    let is_failing = |unit: &&Unit| matches!(unit.active_state.as_deref(), Some("failed" | "activating"));
    let is_unread = |unit: &&Unit| !is_read((&unit.name, unit.changed_at));
    sample.units.iter().filter(is_failing).filter(is_unread)
}

/// Returns whether [`read_secrets`] has lately had a sample, so that a caller need not take another.
#[must_use]
pub fn are_secrets_current() -> bool {
    with_read_times(|read| {
        read.sample
            .as_ref()
            .is_some_and(|(_, time)| time.elapsed() < MAX_SAMPLE_AGE)
    })
}

/// Reads the secrets of the services that are new in a sample, or were read long ago.
///
/// It waits for at most a few seconds. The reading continues on its thread after that.
pub fn read_secrets(sample: &Arc<Sample>) {
    read_new(sample);
    with_read_times(|read| (read.sample, read.later_reads) = (Some((Arc::clone(sample), Instant::now())), 0));
}

/// A program that has started since the last sample.
#[derive(Hash)]
struct StartedProgram {
    pid: u32,
    start_ticks: Option<u64>,
    name: String,
}

impl StartedProgram {
    fn find(pid: u32, sample: &Sample) -> Option<Self> {
        // A shell may be a wrapper that has since become the service.
        let is_settled = |process: &Process| !Catalog::current().has_role(&process.info.name, Role::Shell);
        if sample.process_by_pid(pid).is_some_and(|process| is_settled(process)) {
            return None;
        }
        let stat = ProcessDir::new(pid).stat()?;
        let is_kernel_thread = stat.get::<u64>(Field::Flags)? & KERNEL_THREAD_FLAG != 0;
        // The arguments of qd's own commands may be guesses at a secret. Its engines are read with the next sample.
        let is_program = !is_kernel_thread && stat.state != 'Z' && stat.name != "qd";
        is_program.then(|| Self {
            pid,
            start_ticks: stat.get(Field::StartTime),
            name: stat.name.into_owned(),
        })
    }

    fn read(&self, sample: &Sample) {
        if !claim(self) {
            return;
        }
        let Some(launch) = Launch::from_pid(self.pid, &self.name) else {
            with_read_times(|read| read.times.remove(&read.hasher.hash_one(self)));
            return;
        };
        launch.environment_secrets().install();
        if !is_read(launch_key(&launch)) && with_read_times(|read| read.later_reads < MAX_LATER_READS) {
            with_read_times(|read| read.later_reads += 1);
            read_launch_secrets(sample, &launch);
        }
    }
}

/// Reads the secrets of the programs that have started since the sample of [`read_secrets`], at a fraction of its cost.
///
/// It covers the processes for which `is_listed` holds, and waits as that function does.
pub fn read_started_secrets(is_listed: fn(u32) -> bool) {
    let Some((sample, _)) = with_read_times(|read| read.sample.clone()) else {
        return;
    };
    let programs = qd_inspect::pids()
        .into_iter()
        .filter_map(|pid| StartedProgram::find(pid, &sample));
    let unread: Arc<[_]> = programs
        .filter(|program| !is_read(program) && is_listed(program.pid))
        .collect();
    if !unread.is_empty() {
        run_blocking(move || unread.iter().for_each(|program| program.read(&sample)));
    }
}

/// Runs a call that may block on a process or a mount, and waits for at most a few seconds.
fn run_blocking(call: impl Fn() + Clone + Send + 'static) {
    match BlockingCall::start(call.clone(), drop) {
        Ok(running) => _ = running.wait(&[]),
        // Without a thread, a leak is worse than the risk of blocking.
        Err(_) => call(),
    }
}

fn read_new(sample: &Arc<Sample>) {
    let is_first = with_read_times(|read| {
        read.times.retain(|_, time| time.elapsed() < REREAD_INTERVAL);
        read.times.is_empty()
    });
    if programs(sample).next().is_none() && failing_units(sample).next().is_none() {
        return;
    }
    let limit = if is_first { MAX_FIRST_READS } else { MAX_LATER_READS };
    let shared = Arc::clone(sample);
    run_blocking(move || read_sample(&shared, limit));
}

fn read_sample(sample: &Sample, limit: usize) {
    install_names(sample);
    let mut processes = Vec::from_iter(programs(sample));
    processes.sort_by_key(|process| process.id.start_ticks);
    let mut launches = Vec::new();
    for process in processes.into_iter().filter(|process| claim(process_key(process))) {
        let mut launch = Launch::from_process(process, process.id.pid);
        // The sampler reads commands in the background.
        if launch.command.is_empty() {
            launch.command = ProcessDir::new(process.id.pid).command().join(" ");
        }
        launch.environment_secrets().install();
        launches.push(launch);
    }
    for unit in failing_units(sample).filter(|unit| claim((&unit.name, unit.changed_at))) {
        read_launch_secrets(sample, &Launch::from_unit(sample, &unit.name));
    }
    if claim("supervised programs") {
        for program in supervised_programs(sample) {
            read_launch_secrets(sample, &program.launch);
        }
    }
    let unread = launches.iter().filter(|launch| !is_read(launch_key(launch)));
    unread
        .take(limit)
        .for_each(|launch| read_launch_secrets(sample, launch));
}

fn install_names(sample: &Sample) {
    let mut names = SecretValues::default();
    for info in sample
        .processes
        .iter()
        .map(|process| &process.info)
        .filter(|info| !info.is_kernel_thread)
    {
        let own = [Some(info.display_name()), info.user.as_deref(), info.unit.as_deref()];
        own.into_iter().flatten().for_each(|name| names.add_name(name));
    }
    sample.units.iter().for_each(|unit| names.add_name(&unit.name));
    names.install_names();
}

fn launch_key(launch: &Launch) -> impl Hash {
    (&launch.name, &launch.command, &launch.directory, &launch.environment)
}

/// Reads the secrets in the environment, arguments, configuration and scripts of a service, unless that was done lately.
pub fn read_launch_secrets(sample: &Sample, launch: &Launch) {
    if claim(launch_key(launch)) {
        launch.secrets(sample).install();
    }
}
