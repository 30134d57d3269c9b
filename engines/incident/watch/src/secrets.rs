//! Reads the secrets of the machine's services for a process that shows their output without diagnosing them.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use qd_host_model::Sample;
use qd_host_sampler::Sampler;

/// The pause after a search for new processes, as a multiple of its duration. A busy log would otherwise keep a core busy.
const PAUSE_FACTOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// When the next search may start. The lock also makes a caller wait for the values that another is reading.
static NEXT_SEARCH: Mutex<Option<Instant>> = Mutex::new(None);

/// Makes this process mask the secrets of the services that run now. It is cheap enough for each batch of a log's lines.
///
/// It covers the processes for which `is_listed` holds. `narrow` may remove other things from a new sample.
pub fn read_service_secrets(is_listed: fn(u32) -> bool, narrow: impl FnOnce(&mut Sample)) {
    let mut next_search = NEXT_SEARCH.lock().unwrap_or_else(PoisonError::into_inner);
    if !qd_services::are_secrets_current() {
        let mut sampler = Sampler::default();
        sampler.ignore_events();
        let mut sample = sampler.sample();
        sample.processes.retain(|process| is_listed(process.id.pid));
        narrow(&mut sample);
        qd_services::read_secrets(&Arc::new(sample));
    }
    if let Some(time) = *next_search {
        std::thread::sleep(time.saturating_duration_since(Instant::now()));
    }
    let started = Instant::now();
    qd_services::read_started_secrets(is_listed);
    *next_search = Some(Instant::now() + (started.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE));
}

/// As [`read_service_secrets`], for all services.
pub fn read_all_service_secrets() {
    read_service_secrets(|_| true, |_| {});
}
