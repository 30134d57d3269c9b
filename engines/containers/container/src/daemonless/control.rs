//! Operations on a container from outside its monitor.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::PathBuf,
    time::Duration,
};

use rustix::{
    fs::{Mode, OFlags, ResolveFlags},
    io::Errno,
};

use crate::daemonless::{
    Container, Error, Network, State, Store, cgroup,
    error::IoContext,
    process::{Process, create_mount_namespace, is_rootless, kill_by_mount, wait_until},
    protocol::MonitorClient,
    rootfs, runtime,
};

/// The longest wait for killed processes to exit, and for a monitor to finish.
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The options of [`Store::remove`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemoveOptions {
    /// Whether to kill the container first if it runs.
    pub force: bool,
    /// Whether to delete its anonymous volumes too.
    pub volumes: bool,
}

impl Store {
    /// Starts a container in the background, unless it is running. Returns when its command has been started.
    ///
    /// # Errors
    /// When the container is paused or cannot be run.
    pub fn start(&self, key: &str) -> Result<(), Error> {
        let container = self.inspect(key)?;
        match container.state {
            State::Running => Ok(()),
            State::Paused => Err(wrong_state(&container, "start")),
            State::Created | State::Exited => MonitorClient::start(self, &container.id, false).map(drop),
        }
    }

    /// Sends the image's stop signal, and `SIGKILL` after `timeout`. Returns when the exit is recorded.
    ///
    /// # Errors
    /// When the container is not found or survives.
    pub fn stop(&self, key: &str, timeout: Duration) -> Result<(), Error> {
        let container = self.inspect(key)?;
        if let Some(process) = Process::from_container(&container) {
            self.signal(&container, &process, container.stop_signal)?;
            if !wait_until(timeout, || process.has_exited()) {
                process.signal(libc::SIGKILL)?;
            }
        }
        self.wait_for_exit(&container)
    }

    /// Stops a container and starts it in the background. Its files are kept, even with `auto_remove`.
    ///
    /// # Errors
    /// As [`Self::stop`] and [`Self::start`].
    pub fn restart(&self, key: &str, timeout: Duration) -> Result<(), Error> {
        let id = self.inspect(key)?.id;
        self.update(&id, &|container| {
            container.run.iter_mut().for_each(|run| run.is_restarting = true);
        })?;
        self.stop(&id, timeout)?;
        self.start(&id)
    }

    /// Sends a signal to the first process. For `SIGKILL`, also waits until the exit is recorded.
    ///
    /// # Errors
    /// When the container is not running or the signal is invalid.
    pub fn kill(&self, key: &str, signal: i32) -> Result<(), Error> {
        let container = self.inspect(key)?;
        self.signal(&container, &active_process(&container, "signal")?, signal)?;
        if signal == libc::SIGKILL {
            self.wait_for_exit(&container)?;
        }
        Ok(())
    }

    /// Freezes all processes of a container.
    ///
    /// # Errors
    /// When the container is not running or has no cgroup.
    pub fn pause(&self, key: &str) -> Result<(), Error> {
        self.change_freezer(&self.inspect(key)?, "pause", State::Running, State::Paused)
    }

    /// Undoes [`Self::pause`].
    ///
    /// # Errors
    /// When the container is not paused.
    pub fn resume(&self, key: &str) -> Result<(), Error> {
        self.change_freezer(&self.inspect(key)?, "resume", State::Paused, State::Running)
    }

    /// Removes a container with its files and log. Returns the directory in which its volumes were kept, if any.
    ///
    /// # Errors
    /// When the container is running, another one mounts its files, or a file cannot be removed. The record remains.
    pub fn remove(&self, key: &str, options: RemoveOptions) -> Result<Option<PathBuf>, Error> {
        let container = self.inspect(key)?;
        if container.state.is_active() && !options.force {
            return Err(Error::Conflict(format!(
                "cannot remove container `{}`: it is {}; stop it first or force the removal",
                container.name,
                container.state.as_str()
            )));
        }
        // A refused removal must not kill the container.
        self.check_not_mounted(&container)?;
        if let Some(process) = Process::from_container(&container) {
            self.signal(&container, &process, libc::SIGKILL)?;
        }
        self.wait_for_exit(&container)?;
        let (_claim, container) = match self.claim(&container.id) {
            // Its monitor has removed it.
            Err(Error::NotFound(_)) => return Ok(None),
            claimed => claimed?,
        };
        // Another container may have been created during the wait.
        self.check_not_mounted(&container)?;
        let mut kept = None;
        if !options.volumes {
            release_leftovers(&container)?;
            kept = self.keep_volumes(&container)?;
        }
        self.delete(&container).map(|()| kept)
    }

    /// Returns a command line that runs `command` in a container with the caller's standard streams and exit status.
    ///
    /// # Errors
    /// When the container is not running.
    pub fn exec_command(&self, key: &str, command: &[String], tty: bool) -> Result<Vec<String>, Error> {
        let container = self.running(key, "run a command in")?;
        let mut words = self.own_command("monitor")?;
        words.push("--exec".into());
        words.extend(tty.then(|| "--tty".into()));
        words.extend([container.id, "--".into()]);
        words.extend_from_slice(command);
        Ok(words)
    }

    /// Returns a command line that calls [`Self::run_attached`].
    ///
    /// # Errors
    /// When the current executable is unknown.
    pub fn attached_command(&self, id: &str) -> Result<Vec<String>, Error> {
        Ok([self.own_command("monitor")?, vec!["--attach".into(), id.into()]].concat())
    }

    /// Returns a command line for a terminal that runs `sh` from `image` in a container's PID and network namespaces.
    /// The target's files are below `/proc/1/root`. The toolbox is removed when that command ends or is killed.
    ///
    /// # Errors
    /// When the container is not running.
    pub fn toolbox_command(&self, key: &str, image: &str) -> Result<Vec<String>, Error> {
        let Container { id, config, .. } = self.running(key, "attach a toolbox to")?;
        let mut words = self.own_command("run")?;
        words.extend([
            format!("--runtime={}", config.runtime.display()),
            format!("--pid=container:{id}"),
            format!("--network={}", Network::Container(id)),
        ]);
        let flags = "--headless --rm -it --user=0 --cap-add=SYS_PTRACE --entrypoint=sh --";
        words.extend(flags.split(' ').chain([image]).map(str::to_owned));
        Ok(words)
    }

    /// Returns whether a path exists in a running container. Symbolic links are resolved inside it.
    ///
    /// # Errors
    /// When the container is not running or its root cannot be read.
    pub fn has_file(&self, key: &str, path: &str) -> Result<bool, Error> {
        let process = active_process(&self.inspect(key)?, "read files of")?;
        let root = File::open(format!("/proc/{}/root", process.pid)).context("open the container's root")?;
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        // The kernel asks for a retry when anything is renamed or mounted during the lookup.
        let mut results =
            (0..16).map(|_| rustix::fs::openat2(&root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT));
        let result = results.find(|result| !matches!(result, Err(Errno::AGAIN)));
        match result.unwrap_or(Err(Errno::AGAIN)) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(false),
            result => result.map(|_| true).context(format_args!("look up {path}")),
        }
    }

    /// Replaces this process, which must have one thread, by the runtime's `exec`.
    ///
    /// # Errors
    /// It returns only on failure.
    pub fn exec(&self, key: &str, command: &[String], tty: bool) -> Result<std::convert::Infallible, Error> {
        let container = self.running(key, "run a command in")?;
        if is_rootless() {
            let process = active_process(&container, "run a command in")?;
            process.join_namespace("user")?;
            if !cgroup::is_unified() {
                create_mount_namespace()?;
                process.join_namespace("cgroup")?;
                cgroup::mount_unified_view()?;
            }
        }
        let uses_systemd = container.run.as_ref().is_some_and(|run| run.uses_systemd);
        let mut exec = runtime::command(&container, &self.bundle(&container.id), uses_systemd);
        exec.arg("exec");
        if tty {
            exec.args(["--tty", "--env", "TERM=xterm"]);
        }
        let error = exec.arg(&container.id).args(command).exec();
        Err(error).context(format_args!("run {}", container.config.runtime.display()))
    }

    /// Deletes a claimed container. The record goes last, so that a failure can be retried.
    pub(crate) fn delete(&self, container: &Container) -> Result<(), Error> {
        release_leftovers(container)?;
        rootfs::remove_tree(&self.bundle(&container.id))?;
        let _lock = self.lock()?;
        for path in [self.lock_path(&container.id), self.record_path(&container.id)] {
            fs::remove_file(&path).context(format_args!("remove {}", path.display()))?;
        }
        qd_image::Rootfs::unpin(&container.image_root, &self.record_path(&container.id));
        Ok(())
    }

    fn own_command(&self, subcommand: &str) -> Result<Vec<String>, Error> {
        let program = std::env::current_exe().context("find the current executable")?;
        // The kernel adds this suffix after an upgrade has replaced the file.
        let program = program.to_string_lossy().trim_end_matches(" (deleted)").to_owned();
        let dir = format!("--state-dir={}", self.dir().display());
        Ok(vec![program, "container".into(), subcommand.into(), dir])
    }

    fn running(&self, key: &str, operation: &str) -> Result<Container, Error> {
        let container = self.inspect(key)?;
        if container.state != State::Running {
            return Err(wrong_state(&container, operation));
        }
        Ok(container)
    }

    /// Sends a signal, and resumes a paused container that it is meant to end.
    fn signal(&self, container: &Container, process: &Process, signal: i32) -> Result<(), Error> {
        process.signal(signal)?;
        if container.state == State::Paused && [libc::SIGKILL, container.stop_signal].contains(&signal) {
            let resumed = self.change_freezer(container, "resume", State::Paused, State::Running);
            // With cgroup v2 a frozen process dies at once, and its cgroup may be gone.
            return resumed.or_else(|error| process.has_exited().then_some(()).ok_or(error));
        }
        Ok(())
    }

    fn change_freezer(&self, container: &Container, operation: &str, from: State, to: State) -> Result<(), Error> {
        let run = container.run.as_ref().filter(|_| container.state == from);
        let run = run.ok_or_else(|| wrong_state(container, operation))?;
        run.cgroup.set_frozen(to == State::Paused)?;
        let updated = self.update(&container.id, &|record| {
            if record.state == from {
                record.state = to;
            }
        });
        updated.map(drop)
    }

    /// Waits until the run that `container` describes has ended and its monitor has finished.
    fn wait_for_exit(&self, container: &Container) -> Result<(), Error> {
        let is_over = || {
            let (_lock, Ok(record)) = (self.lock(), self.read(&container.id)) else {
                return true;
            };
            let is_idle = !self.is_claimed(&record.id) && Process::from_container(&record).is_none();
            is_idle || record.started_at != container.started_at
        };
        if wait_until(EXIT_TIMEOUT, is_over) {
            return Ok(());
        }
        Err(Error::Conflict(format!(
            "timed out waiting for container `{}` to exit",
            container.name
        )))
    }
}

/// Ends the processes and removes the cgroups of a run whose monitor was killed.
pub(crate) fn release_leftovers(container: &Container) -> Result<(), Error> {
    let label = cgroup::label(&container.id);
    if container.run.is_none() || wait_until(EXIT_TIMEOUT, || !kill_by_mount(&label) && cgroup::remove(&container.id)) {
        return Ok(());
    }
    Err(Error::Conflict(format!("cannot remove the cgroup {label}: timed out")))
}

pub(crate) fn active_process(container: &Container, operation: &str) -> Result<Process, Error> {
    Process::from_container(container).ok_or_else(|| {
        Error::Conflict(format!(
            "cannot {operation} container `{}`: it is not running",
            container.name
        ))
    })
}

fn wrong_state(container: &Container, operation: &str) -> Error {
    let state = match container.state {
        State::Created | State::Exited => "not running",
        state => state.as_str(),
    };
    Error::Conflict(format!(
        "cannot {operation} container `{}`: it is {state}",
        container.name
    ))
}
