//! `qd vm run --image`: boots an OCI image from an initramfs.

use std::{io::IsTerminal, os::fd::AsRawFd, sync::Arc};

use qd_command::{Cli, Failure, output::print_stderr, pane, session};
use qd_image::{Image, PullOptions, PullPolicy, Store};
use qd_vm_host::image::{Launch, RootArchive, Streams};
use qd_vm_host::{Instance, LifecycleState, Settings, disk_image::is_qcow2, linux, vm::StopReason};

use super::{args::RunArgs, disk, pipes, run};

/// The memory besides the image that a small kernel needs, and the memory that a guest gets by default.
const MIN_SPARE_MIB: u64 = 48;
const DEFAULT_SPARE_MIB: u64 = 256;
/// The output that a slow reader may fall behind by. The buffer grows on demand.
const CONSOLE_BYTES: usize = 64 << 20;
/// The exit statuses without a report from the guest: as after SIGKILL, and as `docker run` uses for its own errors.
const KILLED: u8 = 137;
const GUEST_FAILED: u8 = 125;

#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub(crate) struct ImageArgs {
    /// OCI image to boot, such as alpine or oci:DIR:TAG. The kernel defaults to the newest in /boot
    #[arg(long = "image", id = "image", value_name = "IMAGE", group = "guest")]
    #[arg(conflicts_with_all = ["config_file", "initrd", "on_reboot"])]
    pub(super) reference: Option<String>,
    /// When to pull the image (default: missing)
    #[arg(long, value_name = "missing|always|never", requires = "image")]
    pull: Option<PullPolicy>,
    /// Pull the image over HTTP instead of HTTPS
    #[arg(long, requires = "image")]
    plain_http: bool,
    /// Environment variable for the image's command; KEY alone copies it from this environment. Repeatable
    #[arg(short, long, value_name = "KEY[=VALUE]", requires = "image")]
    env: Vec<String>,
    /// User that runs the image's command, by name or number (default: the image's)
    #[arg(short, long, value_name = "USER[:GROUP]", requires = "image")]
    user: Option<String>,
    /// Working directory of the image's command (default: the image's)
    #[arg(short, long, value_name = "DIR", requires = "image")]
    workdir: Option<String>,
    /// Program that replaces the image's entrypoint and command; empty for none
    #[arg(long, value_name = "PROGRAM", requires = "image")]
    entrypoint: Option<String>,
    /// Arguments for the image's entrypoint (default: the image's command)
    #[arg(last = true, value_name = "COMMAND", requires = "image")]
    command: Vec<String>,
}

impl ImageArgs {
    fn launch(&self, hostname: &str, streams: Streams) -> Result<Launch, Failure> {
        let mut env = Vec::new();
        for variable in &self.env {
            match variable.split_once('=') {
                Some(("", _)) => return Err(Failure::usage("invalid --env: expected KEY=VALUE or KEY")),
                Some(_) => env.push(variable.clone()),
                None => env.extend(std::env::var(variable).map(|value| format!("{variable}={value}"))),
            }
        }
        Ok(Launch {
            entrypoint: self.entrypoint.clone(),
            command: self.command.clone(),
            env,
            working_dir: self.workdir.clone(),
            hostname: hostname.to_owned(),
            streams,
        })
    }

    fn open_archive(&self, reference: &str) -> Result<RootArchive, Failure> {
        let options = PullOptions {
            policy: self.pull.unwrap_or_default(),
            plain_http: self.plain_http,
            ..PullOptions::default()
        };
        let image = pull(reference, options)?;
        let cache = session::paths().state_dir.join("vm-images");
        RootArchive::open(&cache, &image, self.user.as_deref()).map_err(Failure::failed)
    }
}

/// Returns an image from the user's store. Shows a pull's progress, and warns of an image for another platform.
fn pull(reference: &str, mut options: PullOptions) -> Result<Image, Failure> {
    options.progress = qd_image::terminal_progress(reference);
    let store = Store::open(&Store::default_dir()).map_err(Failure::failed)?;
    let image = match qd_command::runtime("qd-image", 1)?.block_on(store.get(reference, &options)) {
        Err(error @ qd_image::Error::InvalidReference { .. }) => return Err(Failure::usage(error)),
        result => result.map_err(Failure::failed)?,
    };
    for notice in image.notices().iter().chain(&image.platform_warning()) {
        print_stderr(notice);
    }
    Ok(image)
}

fn streams(opens_pane: bool) -> Streams {
    let is_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    if !opens_pane && !is_terminal {
        return Streams::Pipes;
    }
    let size = rustix::termios::tcgetwinsize(std::io::stdout())
        .ok()
        .filter(|_| !opens_pane);
    let (rows, columns) = size.map_or((0, 0), |size| (size.ws_row, size.ws_col));
    Streams::Terminal { rows, columns }
}

/// Returns the configured memory in MiB, after validating the other settings too.
fn memory_mib(args: &RunArgs) -> Result<u64, Failure> {
    let config = args
        .quick_config()
        .unwrap_or_default()
        .config()
        .map_err(Failure::usage)?;
    Ok(config.machine_config.unwrap_or_default().mem_size_mib)
}

pub(super) fn boot(cli: &Cli, mut args: RunArgs) -> Result<(), Failure> {
    let reference = args.image.reference.clone().unwrap_or_default();
    if reference.contains('.') && is_qcow2(reference.as_ref()) {
        return Err(Failure::usage(format!(
            "--image takes an OCI image; boot this disk image with --drive {}",
            qd_os::text::shell_quote(&reference)
        )));
    }
    let id = args.id.clone().unwrap_or_else(|| "vm".to_owned());
    // A pane cannot receive redirected input.
    let opens_pane = pane::should_open(args.place.headless) && std::io::stdin().is_terminal();
    let launch = args.image.launch(&id, streams(opens_pane))?;
    let has_limited_kvm = run::check_run_engine(&args)?;
    let kernel = linux::find_kernel(args.kernel.as_deref()).map_err(Failure::failed)?;
    if args.kernel.replace(kernel).is_none() && has_limited_kvm {
        print_stderr(&format!("warning: {}", linux::EMULATED_KERNEL));
    }
    let emulated_args = if has_limited_kvm { linux::EMULATED_BOOT_ARGS } else { "" };
    let own_args = args.append.take().unwrap_or_default();
    let append = format!("quiet loglevel=1 {emulated_args} {own_args}");
    args.append = Some(append.trim_end().to_owned());
    let chosen_mib = memory_mib(&args)?;

    let archive = args.image.open_archive(&reference)?;
    let min_mib = archive.memory_mib() + MIN_SPARE_MIB;
    let default_mib = archive.memory_mib() + DEFAULT_SPARE_MIB;
    if args.memory.is_some() && chosen_mib < min_mib {
        return Err(Failure::usage(format!(
            "{chosen_mib} MiB of memory is too small for {reference}: use --memory {min_mib}M or more (default: {default_mib}M)"
        )));
    }
    args.memory.get_or_insert_with(|| format!("{default_mib}M"));
    disk::prepare_data_drives(&mut args)?;
    if opens_pane {
        args.initrd = Some(archive.cached_initrd(&launch).map_err(Failure::failed)?);
        return run::open_machine_pane(cli, &args, Some(&reference));
    }
    let initrd = archive.temporary_initrd(&launch).map_err(Failure::failed)?;
    args.initrd = Some(format!("/proc/{}/fd/{}", std::process::id(), initrd.as_raw_fd()).into());
    let config = args
        .quick_config()
        .unwrap_or_default()
        .config()
        .map_err(Failure::usage)?;
    let settings = |id: &str| Settings {
        console: CONSOLE_BYTES,
        ..Settings::new(id, Arc::new(|| ()))
    };
    run::with_instance(&id, settings, args.api_sock.as_deref(), async |instance| {
        instance.set_engine(args.engine());
        run::boot(instance, config)?;
        let status = if launch.streams == Streams::Pipes {
            pipes::relay(instance).await?
        } else {
            let served = run::serve(instance, &run::hint(instance)).await;
            served.map_err(|failure| Failure::new(GUEST_FAILED, failure.text))?;
            linux::exit_status(instance)
        };
        Failure::check_status(status.ok_or_else(|| early_stop(instance, has_limited_kvm))?)
    })
}

/// Describes a machine that stopped before its command did.
fn early_stop(instance: &Instance, has_limited_kvm: bool) -> Failure {
    let state = instance.life();
    let advice = match state {
        LifecycleState::Ended(StopReason::Stopped) => return Failure::new(KILLED, ""),
        _ if has_limited_kvm && !matches!(state, LifecycleState::Ended(StopReason::Reset | StopReason::PowerOff)) => {
            linux::EMULATED_KERNEL
        }
        _ => "--append loglevel=7 shows the kernel's messages",
    };
    let problem = instance.problem().map(|problem| problem.to_string());
    let reason = problem
        .or_else(|| state.reason())
        .unwrap_or_else(|| state.as_str().to_owned());
    let message = format!("the VM stopped without an exit status: {reason}; {advice}");
    Failure::new(GUEST_FAILED, message)
}
