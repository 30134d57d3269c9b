//! `qd vm jail`: runs a VM in a sandboxed process.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qd_command::{Failure, ResultExt, output::print_stderr};
use qd_vm_host::{
    Instance, Settings,
    api::{self, Api, Paths},
    jail::Jail,
    names,
    vm::EngineChoice,
};
use rustix::process::{Signal, kill_process};

use super::{
    args::{DEFAULT_NAME, JailArgs},
    run, runtime, sockets,
};

const SOCKET: &str = "/run/api.sock";
/// How often to check for a signal or the child's exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn jail(a: &JailArgs) -> Jail {
    Jail {
        id: a.id.clone(),
        base: a.chroot_base_dir.clone(),
        uid: a.uid,
        gid: a.gid,
        netns: a.netns.clone(),
        limits: a.cgroup.clone(),
    }
}

pub(super) fn run(a: &JailArgs) -> Result<(), Failure> {
    run::check_name(Some(a.id.as_str()).filter(|id| *id != DEFAULT_NAME))?;
    if let Ok(Some(emulator)) = EngineChoice::Auto.emulator() {
        return Err(Failure::failed(format!(
            "a jail needs KVM, and VMs here are {emulator}; use qd vm run"
        )));
    }
    // Validate before creating the jail.
    run::read_config(&a.config_file)?;
    let jail = jail(a);
    let mut command = Command::new("/proc/self/exe");
    command.args(["vm", "jailed", "--id", &a.id]);
    command.arg("--config-file").arg(&a.config_file);
    command.args(["--uid", &a.uid.to_string(), "--gid", &a.gid.to_string()]);
    command.arg("--chroot-base-dir").arg(&a.chroot_base_dir);
    if let Some(netns) = &a.netns {
        command.arg("--netns").arg(netns);
    }
    for (file, value) in &a.cgroup {
        command.args(["--cgroup", &format!("{file}={value}")]);
    }
    let is_signalled = qd_command::stop_flag()?;
    // The link lets `qd vm ls` and the other commands find the VM.
    let dir = sockets()?;
    let link = names::socket(&dir, &a.id);
    let socket = jail.root().join(SOCKET.trim_start_matches('/'));
    let linked = qd_os::private::create_dir_all(&dir).is_ok()
        && names::clean(&link)
        && std::os::unix::fs::symlink(&socket, &link).is_ok();
    if !linked {
        print_stderr(&format!(
            "warning: `qd vm` commands will not reach this jail as {}: choose another name with --id",
            a.id
        ));
    }
    let done = jail.run(command, |child| {
        loop {
            match child.try_wait() {
                Ok(None) => {}
                Ok(Some(status)) => return status.success(),
                Err(_) => return false,
            }
            if is_signalled.swap(false, Ordering::AcqRel)
                && let Some(pid) = qd_os::process::to_pid(child.id())
            {
                // The child may already have exited.
                let _gone = kill_process(pid, Signal::TERM);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    });
    if linked {
        let _gone = std::fs::remove_file(&link);
    }
    // A child that failed has already printed the cause.
    let has_failed = !done.map_err(Failure::failed)?;
    Failure::check_status(has_failed.into())
}

pub(super) fn run_jailed(a: &JailArgs) -> Result<(), Failure> {
    let mut file =
        Instance::read_config(Path::new(""), &a.config_file.display().to_string()).map_err(Failure::failed)?;
    let config = &mut file.config;
    // The jail has the files at their own paths and another working directory.
    let boot = config.boot_source.iter_mut();
    let boot = boot.flat_map(|b| std::iter::once(&mut b.kernel_image_path).chain(&mut b.initrd_path));
    for path in boot.chain(config.drives.iter_mut().filter_map(|d| d.path_on_host.as_mut())) {
        let full = std::path::absolute(&*path).context(format_args!("{path}"))?;
        *path = full.display().to_string();
    }
    jail(a).enter(config).map_err(Failure::failed)?;
    runtime()?.block_on(async {
        let instance = Instance::new(Settings::new(&a.id, Arc::new(|| ())));
        let path = Path::new(SOCKET);
        let _api = Api::listen(path, &instance, Paths::Ours, api::PAYLOAD)
            .context(format_args!("cannot bind {SOCKET} in the jail"))?;
        instance.configure(file.config).map_err(Failure::failed)?;
        run::start(&instance).await?;
        run::serve(&instance, &run::hint(&instance)).await
    })
}
