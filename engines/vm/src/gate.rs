//! The handshake that pauses, resumes and stops the vCPU threads.
//!
//! The requested state and the number of parked threads share one lock, because both sides read both.

use parking_lot::{Condvar, Mutex};

use crate::VmError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunState {
    Run,
    Pause,
    Stop,
}

struct GateState {
    wanted: RunState,
    parked: usize,
}

/// The point at which vCPU threads wait while the machine is paused. It starts paused, and a stop is final.
pub(crate) struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

impl Gate {
    pub(crate) const fn new() -> Gate {
        Gate {
            state: Mutex::new(GateState {
                wanted: RunState::Pause,
                parked: 0,
            }),
            changed: Condvar::new(),
        }
    }

    pub(crate) fn wanted(&self) -> RunState {
        self.state.lock().wanted
    }

    /// Requests a state without waiting for the threads. Fails after a stop.
    pub(crate) fn request(&self, wanted: RunState) -> Result<(), VmError> {
        let mut state = self.state.lock();
        if state.wanted == RunState::Stop {
            return Err(VmError::Ended);
        }
        state.wanted = wanted;
        self.changed.notify_all();
        Ok(())
    }

    /// Waits until `threads` have parked or another state is requested, and returns the requested state.
    pub(crate) fn wait_until_parked(&self, threads: usize) -> RunState {
        let mut state = self.state.lock();
        while state.wanted == RunState::Pause && state.parked < threads {
            self.changed.wait(&mut state);
        }
        state.wanted
    }

    /// Blocks while paused. Returns false if the thread must exit.
    pub(crate) fn pass(&self) -> bool {
        let mut state = self.state.lock();
        if state.wanted == RunState::Pause {
            state.parked += 1;
            self.changed.notify_all();
            while state.wanted == RunState::Pause {
                self.changed.wait(&mut state);
            }
            state.parked -= 1;
        }
        state.wanted == RunState::Run
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
            mpsc,
        },
        thread,
        time::Duration,
    };

    use super::*;

    const THREADS: usize = 3;
    const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(300);

    #[test]
    fn every_pause_returns_with_all_threads_parked() {
        let (gate, running) = (Arc::new(Gate::new()), Arc::new(AtomicUsize::new(0)));
        let vcpus = Vec::from_iter((0..THREADS).map(|_| {
            let (gate, running) = (Arc::clone(&gate), Arc::clone(&running));
            thread::spawn(move || {
                while gate.pass() {
                    running.fetch_add(1, Ordering::SeqCst);
                    while gate.wanted() == RunState::Run {
                        thread::yield_now();
                    }
                    running.fetch_sub(1, Ordering::SeqCst);
                }
            })
        }));
        let (done, finished) = mpsc::channel();
        thread::spawn(move || {
            for _ in 0..2000 {
                gate.request(RunState::Run).unwrap();
                while running.load(Ordering::SeqCst) == 0 {
                    thread::yield_now();
                }
                gate.request(RunState::Pause).unwrap();
                assert_eq!(gate.wait_until_parked(THREADS), RunState::Pause);
                assert_eq!(running.load(Ordering::SeqCst), 0);
            }
            gate.request(RunState::Stop).unwrap();
            done.send(vcpus.into_iter().all(|vcpu| vcpu.join().is_ok())).unwrap();
        });
        assert_eq!(finished.recv_timeout(DEADLOCK_TIMEOUT), Ok(true));
    }

    #[test]
    fn a_stop_ends_the_wait_for_a_pause_and_is_final() {
        let gate = Gate::new();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| gate.wait_until_parked(1));
            gate.request(RunState::Stop).unwrap();
            assert_eq!(waiter.join().unwrap(), RunState::Stop);
        });
        assert!(matches!(gate.request(RunState::Run), Err(VmError::Ended)));
        assert!(!gate.pass());
    }
}
