//! Starts an isolated copy of a running server, to find the errors that its own test misses.
//!
//! A test only parses. The start also opens keys and password files, binds sockets and drops rights. The copy has
//! the test's private files, and its own processes, IPC objects and network.

mod activity;
mod init;
mod judge;
mod logs;
mod network;
mod plan;

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use qd_catalog::Program;
use rustix::thread::UnshareFlags;
use serde::{Deserialize, Serialize};

pub use self::judge::{StartFault, TrialObstacle, TrialVerdict};
pub(super) use self::plan::TrialPlan;
use super::{
    host::SANDBOX_TIMEOUT,
    job::{Job, Outcome},
    sandbox,
};
use crate::helper::{self, Request};

/// The user waits for this before each restart, and most faults end a start within a second.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The catalogue's `trial-start` for a running server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TrialConfig {
    until_process: Option<String>,
    ends_at_listener: bool,
    needs_definition: bool,
    skips_taken_addresses: bool,
    server_pid: u32,
}

impl TrialConfig {
    pub(super) fn from_program(program: &Program, server_pid: u32) -> Option<Self> {
        let trial = program.trial_start.as_ref().filter(|trial| trial.is_on)?;
        Some(Self {
            until_process: trial.until_process.clone(),
            ends_at_listener: trial.ends_at_listener,
            needs_definition: trial.needs_definition,
            skips_taken_addresses: trial.skips_taken_addresses,
            server_pid,
        })
    }
}

/// The request for a trial start. It needs root.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Trial {
    job: Job,
    config: TrialConfig,
    /// The files in which the copy may report its failure.
    logs: Vec<PathBuf>,
    network: network::Mirror,
    /// The path of qd.
    qd: String,
}

/// The state of the copy when the trial ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum CopyState {
    /// Running, with listeners on these TCP addresses.
    Started(Vec<SocketAddr>),
    /// All its processes have exited.
    Exited,
    /// Stopped before it had started or failed.
    Stopped(TrialObstacle),
}

/// The observations of a trial start.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Observation {
    state: CopyState,
    /// Its output includes the lines that the copy has logged.
    outcome: Outcome,
    /// The lines that it has logged after a connection to each of its ports.
    after_connection: String,
    /// Whether it has sent a packet for which its own network had no receiver.
    has_missed_network: bool,
}

/// A trial start that has run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialReport {
    /// The server's command with its variables unexpanded.
    pub command: String,
    /// The end of the output and logs of a copy that has failed, without secrets.
    pub output: String,
    /// The conclusion.
    pub verdict: TrialVerdict,
}

impl Trial {
    fn call(&self, request: &Request, timeout: Duration) -> Result<Observation, TrialObstacle> {
        let reply = helper::call(&helper::command(&self.qd, false), request, Some(timeout));
        reply.map_err(|error| TrialObstacle::Failed(error.to_string()))?
    }

    /// Runs it in a child that is the first process of a PID namespace. The end of that ends all of the copy.
    pub(crate) fn run_in_child(&self) -> Result<Observation, TrialObstacle> {
        sandbox::unshare(UnshareFlags::NEWPID).map_err(|error| TrialObstacle::Failed(error.to_string()))?;
        self.call(&Request::Trial(self.clone()), TRIAL_TIMEOUT + SANDBOX_TIMEOUT)
    }

    fn observe(&self) -> Result<Observation, TrialObstacle> {
        // The memory that the copy only reserves would then be missing for the running programs.
        if qd_inspect::kernel::setting("vm.overcommit_memory").as_deref() == Some("2") {
            return Err(TrialObstacle::Memory);
        }
        self.call(
            &Request::IsolateTrial(self.clone()),
            TRIAL_TIMEOUT + 2 * SANDBOX_TIMEOUT,
        )
    }
}
