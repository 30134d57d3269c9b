//! Runs a VM: in a pane inside a session, otherwise on this terminal until the guest exits.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use qd_command::{Cli, Failure, ResultExt, output::print_stderr, pane, session};
use qd_vm_host::{
    Demo, Instance, LifecycleState, OnReboot, Settings,
    api::{self, Api, Paths},
    linux,
    model::{Action, Fault, VmConfig},
    names, snapshots,
    vm::{EngineChoice, StopReason},
};

use super::{
    args::{DEFAULT_NAME, EngineArgs, LinuxArgs, PlacementArgs, RestoreArgs, RunArgs},
    runtime, sockets,
    terminal::{self, EscapeAction},
};

/// How long a guest may take to shut down before it is killed.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn open_pane(cli: &Cli, place: &PlacementArgs, settings: &[(&str, Option<String>)]) -> Result<(), Failure> {
    pane::open(cli, "vm", settings, None, place.direction.as_deref())
}

pub(super) fn absolute_path(path: &Path) -> Result<String, Failure> {
    Ok(std::path::absolute(path).context(path.display())?.display().to_string())
}

/// Fails if the value of `--id` is invalid or in use. Later commands with that name would reach the other VM.
pub(super) fn check_name(id: Option<&str>) -> Result<(), Failure> {
    let Some(id) = id else { return Ok(()) };
    names::check(id).map_err(Failure::usage)?;
    if names::clean(&names::socket(&sockets()?, id)) {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "VM name {id} is already in use: choose another with --id, or end that VM and close its pane"
    )))
}

/// Fails if the engine is unavailable. Returns whether it is a KVM that [`linux::EMULATED_KERNEL`] applies to.
fn check_engine(engine: EngineChoice) -> Result<bool, Failure> {
    let uses_kvm = engine.emulator().map_err(Failure::failed)?.is_none();
    Ok(uses_kvm && qd_vm_host::vm::host().is_ok_and(|host| host.emulates_guest_kernel().unwrap_or(false)))
}

/// Calls [`check_engine`] for `qd vm run`, after naming the flag that permits emulation if only that is missing.
pub(super) fn check_run_engine(args: &RunArgs) -> Result<bool, Failure> {
    warn_of_refused_fallback(args);
    check_engine(args.engine())
}

fn warn_of_refused_fallback(a: &RunArgs) {
    let refuses_fallback = a.engine() != a.engine.choice() && matches!(a.engine.choice().emulator(), Ok(Some(_)));
    if refuses_fallback {
        print_stderr("warning: KVM is unavailable, and a VM with --api-sock is emulated only with --engine qemu");
    }
}

pub(super) fn run(cli: &Cli, a: &RunArgs) -> Result<(), Failure> {
    // Validate before opening a pane, so that errors are printed here.
    let config = match (&a.config_file, a.quick_config()) {
        (Some(file), _) => Some(read_config(file)?),
        (None, Some(quick)) => Some(quick.config().map_err(Failure::usage)?),
        (None, None) if a.api_sock.is_some() => None,
        (None, None) => {
            return Err(Failure::usage(
                "specify --config-file vm.json, --kernel vmlinux or --drive cloud.qcow2, or try qd vm demo",
            ));
        }
    };
    warn_of_refused_fallback(a);
    if !pane::should_open(a.place.headless) {
        let id = a.id.as_deref().unwrap_or(DEFAULT_NAME);
        return headless(id, a.on_reboot, a.api_sock.as_deref(), |vm| {
            vm.set_engine(a.engine());
            config.map_or(Ok(()), |c| boot(vm, c))
        });
    }
    open_machine_pane(cli, a, None)
}

/// Opens the pane that the arguments describe. `image` names the image that the initrd was built from.
pub(super) fn open_machine_pane(cli: &Cli, a: &RunArgs, image: Option<&str>) -> Result<(), Failure> {
    let paths = |all: &[String]| -> Result<Option<String>, Failure> {
        let all: Result<Vec<String>, Failure> = all.iter().map(|p| absolute_path(Path::new(p))).collect();
        let all = all?;
        if let Some(path) = all.iter().find(|path| path.contains([',', '\n'])) {
            return Err(Failure::usage(format!(
                "unsupported drive path {path:?}: a pane would split it in two; use --config-file or --headless"
            )));
        }
        Ok(pane::list_setting(&all, ","))
    };
    let path = |p: Option<&std::path::PathBuf>| p.map(|p| absolute_path(p)).transpose();
    let restarts = a.on_reboot == OnReboot::Restart;
    let settings = [
        ("config", path(a.config_file.as_ref())?),
        ("kernel", path(a.kernel.as_ref())?),
        ("initrd", path(a.initrd.as_ref())?),
        ("drive", paths(&a.drive)?),
        ("net", pane::list_setting(&a.net, ",")),
        ("cpus", a.cpus.clone()),
        ("memory", a.memory.clone()),
        ("append", a.append.clone()),
        ("on-reboot", restarts.then(|| "restart".to_owned())),
        a.engine.setting(),
        ("id", a.id.clone()),
        ("image", image.map(str::to_owned)),
        ("api-sock", path(a.api_sock.as_ref())?),
    ];
    open_pane(cli, &a.place, &settings)
}

pub(super) fn linux(cli: &Cli, a: LinuxArgs) -> Result<(), Failure> {
    let has_limited_kvm = check_engine(a.engine.choice())?;
    let kernel = linux::find_kernel(a.kernel.as_deref()).map_err(Failure::failed)?;
    let mut archive = linux::busybox_initrd(a.busybox.as_deref()).map_err(Failure::failed)?;
    qd_vm_host::image::append_resizer(&mut archive).map_err(Failure::failed)?;
    // A file, so that a pane can boot again after this process has ended.
    let dir = session::paths().state_dir;
    let initrd = dir.join("busybox.cpio");
    qd_os::private::create_dir_all(&dir)
        .and_then(|()| qd_os::private::write(&initrd, archive))
        .context(format_args!("cannot write {}", initrd.display()))?;
    let mut append = "quiet".to_owned();
    if has_limited_kvm {
        print_stderr(&format!("warning: {}", linux::EMULATED_KERNEL));
        append = format!("{append} {}", linux::EMULATED_BOOT_ARGS);
    }
    let arguments = RunArgs {
        kernel: Some(kernel),
        initrd: Some(initrd),
        memory: Some(a.memory),
        append: Some(append),
        id: Some("linux".to_owned()),
        engine: a.engine,
        place: a.place,
        ..RunArgs::default()
    };
    run(cli, &arguments)
}

/// Reads a configuration file and warns of the keys that it ignores.
pub(super) fn read_config(path: &Path) -> Result<VmConfig, Failure> {
    let file = Instance::read_config(Path::new(""), &path.display().to_string()).map_err(Failure::failed)?;
    for key in &file.ignored_keys {
        print_stderr(&format!("warning: {}: unknown key `{key}` is ignored", path.display()));
    }
    Ok(file.config)
}

pub(super) fn demo(cli: &Cli, id: Option<&str>, engine: EngineArgs, place: &PlacementArgs) -> Result<(), Failure> {
    check_name(id)?;
    if pane::should_open(place.headless) {
        return open_pane(cli, place, &[engine.setting(), ("id", id.map(str::to_owned))]);
    }
    if id.is_some() {
        // The model of services reads the guest's name from the arguments of such a process.
        qd_command::set_server_name(c"qd-vm");
    }
    let demo = Demo::new().map_err(Failure::failed)?;
    headless(id.unwrap_or("demo"), OnReboot::Stop, None, |vm| {
        vm.set_engine(engine.choice());
        boot(vm, demo.config())
    })
}

pub(super) fn restore(cli: &Cli, a: &RestoreArgs) -> Result<(), Failure> {
    check_name(a.id.as_deref())?;
    let id = a.id.as_deref().unwrap_or(DEFAULT_NAME);
    let dir = absolute_path(&a.dir)?;
    if pane::should_open(a.place.headless) {
        let net = pane::list_setting(&a.net, ",");
        let settings = [("snapshot", Some(dir)), ("id", Some(id.to_owned())), ("net", net)];
        return open_pane(cli, &a.place, &settings);
    }
    headless(id, OnReboot::Stop, None, |vm| {
        // This only selects the error: an emulated guest has no snapshots.
        vm.set_engine(EngineChoice::Auto);
        snapshots::restore(Path::new(&dir), &a.net, vm).map_err(Failure::failed)
    })
}

pub(super) fn boot(instance: &Instance, config: VmConfig) -> Result<(), Failure> {
    instance.configure(config).map_err(Failure::failed)?;
    instance.act(Action::Start).map_err(|fault| match fault {
        // Omit the API's `Start microvm error` prefix.
        Fault::Start(reason) => Failure::failed(reason),
        fault => Failure::failed(fault),
    })?;
    if let Some(notice) = instance.emulation().filter(|_| std::io::stderr().is_terminal()) {
        print_stderr(&format!("{}: {notice}", instance.id()));
    }
    Ok(())
}

/// Runs a VM on this terminal. `start` boots or restores it.
fn headless(
    id: &str,
    on_reboot: OnReboot,
    api_sock: Option<&Path>,
    start: impl FnOnce(&Instance) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let settings = |id: &str| Settings {
        on_reboot,
        ..Settings::new(id, Arc::new(|| ()))
    };
    with_instance(id, settings, api_sock, async |instance| {
        start(instance)?;
        serve(instance, &hint(instance)).await
    })
}

pub(super) fn hint(instance: &Instance) -> String {
    let id = instance.id();
    format!("{id}: press Ctrl-] to shut down the guest, twice to kill it")
}

/// Creates an instance in this process, and serves its sockets during `work`. `settings` gets the name that was free.
pub(super) fn with_instance(
    id: &str,
    settings: impl FnOnce(&str) -> Settings,
    api_sock: Option<&Path>,
    work: impl AsyncFnOnce(&Arc<Instance>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    runtime()?.block_on(async {
        let dir = sockets()?;
        let fail = |e: std::io::Error| Failure::failed(format!("{}: {e}", dir.display()));
        let (id, path, listener) = names::enter(&dir, id).map_err(fail)?;
        let instance = Instance::new(settings(&id));
        let _own = Api::serve(&path, listener, &instance, Paths::Ours, api::PAYLOAD).map_err(fail)?;
        let listen = |path| listen_api(path, &instance, api::PAYLOAD);
        let _api = api_sock.map(listen).transpose()?;
        work(&instance).await
    })
}

/// Serves Firecracker's API at a path, for requests of up to `max_payload` bytes.
pub(super) fn listen_api(path: &Path, instance: &Arc<Instance>, max_payload: usize) -> Result<Api, Failure> {
    let api = Api::listen(path, instance, Paths::Firecracker, max_payload);
    api.context(format_args!("cannot bind the API socket {}", path.display()))
}

/// Starts a configured instance. That is slow, so it runs on a blocking thread.
pub(super) async fn start(instance: &Arc<Instance>) -> Result<(), Failure> {
    let instance = Arc::clone(instance);
    let started = tokio::task::spawn_blocking(move || instance.act(Action::Start)).await;
    started.map_err(Failure::failed)?.map(drop).map_err(Failure::failed)
}

/// Connects an instance to this terminal until its guest exits. A signal shuts the guest down.
///
/// An empty hint selects Firecracker's behaviour: every key goes to the guest, and a signal ends the process at once.
pub(super) async fn serve(instance: &Arc<Instance>, hint: &str) -> Result<(), Failure> {
    let is_firecracker = hint.is_empty();
    // Firecracker has no handler. Ours is needed only to restore a terminal's settings.
    let needs_handler = !is_firecracker || std::io::stdin().is_terminal();
    let stop = needs_handler
        .then(qd_command::stop_flag)
        .transpose()?
        .unwrap_or_default();
    let monitor = tokio::spawn(Arc::clone(instance).monitor(|_| ()));
    let is_stopping = Arc::new(AtomicBool::new(false));
    let end = {
        let (instance, is_stopping, stop) = (Arc::clone(instance), Arc::clone(&is_stopping), Arc::clone(&stop));
        let handle = tokio::runtime::Handle::current();
        Arc::new(move || {
            stop.fetch_or(!instance.life().is_alive(), Ordering::SeqCst);
            let again = is_stopping.swap(true, Ordering::SeqCst);
            let instance = Arc::clone(&instance);
            handle.spawn_blocking(move || match again {
                true => instance.kill(),
                false => instance.stop(SHUTDOWN_TIMEOUT),
            });
        })
    };
    let signals = async {
        while !stop.load(Ordering::SeqCst) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // A VM that never started has no console to wait for.
        if instance.life().is_alive() && !is_firecracker {
            end();
            std::future::pending::<()>().await;
        }
    };
    let (ours, theirs) = tokio::io::duplex(64 << 10);
    let console = tokio::spawn(api::join(theirs, Arc::clone(instance)));
    let on_escape = match hint {
        "" => EscapeAction::Forward,
        _ => EscapeAction::Call(Arc::clone(&end) as _),
    };
    tokio::select! {
        done = terminal::join(ours, hint, on_escape) => done?,
        () = signals => {}
        () = terminal::follow_size(async |size| instance.set_window_size(size)), if !is_firecracker => {}
    }
    console.abort();
    monitor.abort();
    let me = Arc::clone(instance);
    // Stop the VM however the console was closed.
    let life = tokio::task::spawn_blocking(move || {
        me.kill();
        me.life()
    });
    let life = life.await.map_err(Failure::failed)?;
    if !is_firecracker && let Some(problem) = instance.problem() {
        print_stderr(&format!("{}: {problem}", instance.id()));
    }
    match life {
        LifecycleState::New | LifecycleState::Ended(StopReason::Reset | StopReason::PowerOff | StopReason::Stopped) => {
            Ok(())
        }
        life => {
            let why = life.reason().unwrap_or_else(|| life.as_str().to_owned());
            print_stderr(&format!("the VM {}: {why}", life.as_str()));
            Err(Failure::new(1, ""))
        }
    }
}
