//! Runs a test's command with the service's identity.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    fs::OFlags,
    process::{self, Gid, Signal, Uid},
    thread::{self, CapabilitySet, CapabilitySets, UnshareFlags},
};
use serde::{Deserialize, Serialize};

use super::{Obstacle, files::Files, reads::ReadWatch, sandbox::Sandbox};
use crate::{
    command::status_code,
    helper,
    startup::{Account, Argument, Startup},
};

/// Checking all zones of a large name server takes the longest.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const MAX_OUTPUT_BYTES: u64 = 64 << 20;
/// The error is at the end of the output.
const KEPT_OUTPUT_BYTES: u64 = 64 << 10;

/// A command with everything that it starts with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(super) executable: String,
    pub(super) arguments: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
    pub(super) directory: String,
    pub(super) account: Account,
    /// The files that it should read.
    pub(super) files: Vec<String>,
    pub(super) sandbox: Sandbox,
}

/// The observations of a finished test.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(super) status: i32,
    /// The end of both its outputs, which may have secrets.
    pub(super) output: String,
    pub(super) unread: Vec<String>,
    pub(super) has_read_any: bool,
    pub(super) is_isolated: bool,
    /// Whether its unit makes paths read-only.
    pub(super) is_protected: bool,
}

/// Gives the calling thread an account's identity. It only makes system calls, so that it can follow a fork.
fn become_user(uid: Uid, gid: Gid, groups: &[Gid], ambient: CapabilitySet) -> io::Result<()> {
    thread::set_keep_capabilities(!ambient.is_empty())?;
    thread::set_thread_groups(groups)?;
    thread::set_thread_res_gid(gid, gid, gid)?;
    thread::set_thread_res_uid(uid, uid, uid)?;
    if !ambient.is_empty() && !uid.is_root() {
        let sets = CapabilitySets {
            effective: ambient,
            permitted: ambient,
            inheritable: ambient,
        };
        thread::set_capabilities(None, sets)?;
        for capability in ambient.iter() {
            thread::configure_capability_in_ambient_set(capability, true)?;
        }
    }
    Ok(())
}

/// Returns a file for a command's output. Unlike a pipe of root's, any user can open it again, as a log in /dev/stderr.
pub(super) fn output_file() -> io::Result<File> {
    let output = qd_os::descriptors::memory_file(&[])?;
    rustix::fs::fcntl_setfl(&output, OFlags::APPEND)?;
    Ok(output)
}

pub(super) fn read_end(mut file: &File) -> io::Result<String> {
    let start = file.metadata()?.len().saturating_sub(KEPT_OUTPUT_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(KEPT_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

impl Job {
    /// Returns the job of a command, which must not be empty.
    pub(super) fn new(command: &[Argument], startup: &Startup, files: &Files, sandbox: Sandbox) -> Self {
        Self {
            executable: command[0].value.clone(),
            arguments: command[1..].iter().map(|word| word.value.clone()).collect(),
            environment: startup.environment.pairs(),
            directory: startup.directory.clone(),
            account: startup.account.clone(),
            files: files.roots.clone(),
            sandbox,
        }
    }

    #[allow(unsafe_code)]
    pub(super) fn command(&self, output: &File) -> io::Result<Command> {
        let mut command = Command::new(&self.executable);
        command.args(&self.arguments).current_dir(&self.directory);
        command.env_clear().envs(self.environment.iter().cloned());
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        let (uid, gid) = (Uid::from_raw(self.account.uid), Gid::from_raw(self.account.gid));
        let groups = Vec::from_iter(self.account.groups.iter().map(|gid| Gid::from_raw(*gid)));
        let ambient = CapabilitySet::from_bits_truncate(self.account.capabilities);
        let is_root = crate::own_uid() == 0;
        let prepare = move || {
            // Without a controlling terminal, another user's code cannot type into this user's shell.
            process::setsid()?;
            if is_root {
                become_user(uid, gid, &groups, ambient)?;
            }
            // A change of identity clears this, so it comes last.
            Ok(process::set_parent_process_death_signal(Some(Signal::KILL))?)
        };
        // SAFETY: between fork and exec, the closure only makes system calls. It neither allocates nor locks.
        unsafe { command.pre_exec(prepare) };
        Ok(command)
    }

    fn observe(&self, is_isolated: bool) -> io::Result<Outcome> {
        let output = output_file()?;
        let watch = ReadWatch::start(&self.files);
        let mut child = self.command(&output)?.spawn()?;
        let is_flooding = || output.metadata().is_ok_and(|file| file.len() > MAX_OUTPUT_BYTES);
        let status = helper::wait_until(&mut child, Some(Instant::now() + TEST_TIMEOUT), is_flooding)?;
        let unread = watch.unread();
        Ok(Outcome {
            status: status_code(status),
            output: read_end(&output)?,
            has_read_any: unread.len() < self.files.len(),
            unread,
            is_isolated,
            is_protected: self.sandbox.has_protection(),
        })
    }

    fn failure(&self, error: &io::Error) -> Obstacle {
        Obstacle::Failed(format!(
            "cannot run {} as {}: {error}",
            self.executable, self.account.name
        ))
    }

    /// Runs it on the machine's own files.
    pub(super) fn run_shared(&self) -> Result<Outcome, Obstacle> {
        self.observe(false).map_err(|error| self.failure(&error))
    }

    /// Moves this process into the sandbox, and runs it there. The process must have only one thread.
    ///
    /// A PID namespace keeps signals away from the running server, and ends whatever the test leaves behind. The network
    /// is the machine's, because tests look up names and check addresses.
    pub(crate) fn run_isolated(&self) -> Result<Outcome, Obstacle> {
        let entered = self.sandbox.enter(&self.account, UnshareFlags::NEWPID);
        entered.map_err(|error| Obstacle::NoNamespace(error.to_string()))?;
        self.observe(true).map_err(|error| self.failure(&error))
    }
}
