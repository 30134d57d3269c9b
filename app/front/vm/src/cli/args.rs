//! Arguments of `qd vm`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qd_command::filter;
use qd_pane::Refused;
use qd_vm_host::{OnReboot, QuickConfig, vm::EngineChoice};

use super::guests::{ChangeArgs, ConsoleArgs, GuestCommand};

/// The name of a VM without `--id`.
pub(super) const DEFAULT_NAME: &str = "vm";

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum VmCommand {
    /// Run a microVM from a Firecracker JSON configuration, a kernel and drives, a cloud image, or an OCI image.
    ///
    /// Inside a session it opens in a pane. Elsewhere, or with --headless, this terminal is its serial console until
    /// the guest exits. Ctrl-] shuts the guest down.
    Run(Box<RunArgs>),
    /// Boot the built-in guest, a small shell that needs no files.
    Demo {
        /// VM name (default: demo)
        #[arg(long, value_name = "ID")]
        id: Option<String>,
        #[command(flatten)]
        engine: EngineArgs,
        #[command(flatten)]
        place: PlacementArgs,
    },
    /// Boot a Linux shell from the host's kernel and a static busybox
    Linux(LinuxArgs),
    /// Run a microVM in a sandboxed process with its own root directory, namespaces, cgroup and unprivileged user
    Jail(Box<JailArgs>),
    /// Run as the first process inside a jail
    #[command(hide = true)]
    Jailed(Box<JailArgs>),
    /// List qd's VMs and, on a terminal or with --all, the machine's other guests
    #[command(visible_alias = "ps", alias = "list")]
    Ls {
        /// Include libvirt, QEMU and Firecracker guests, also those that are shut off
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        only: filter::FilterArgs,
        /// Print JSON, including all metrics
        #[arg(long)]
        json: bool,
    },
    /// Attach to a VM's serial console; Ctrl-] detaches
    Console(ConsoleArgs),
    /// Pause a VM
    #[command(alias = "suspend")]
    Pause(ChangeArgs),
    /// Resume a paused VM
    Resume(ChangeArgs),
    /// Shut down a VM's guest, and kill one of qd's own if that takes over 10 seconds
    #[command(visible_alias = "shutdown")]
    Stop(ChangeArgs),
    /// Kill a VM immediately
    #[command(alias = "destroy")]
    Kill(ChangeArgs),
    /// Kill a VM and boot it again; a libvirt or QEMU guest is reset
    Restart(ChangeArgs),
    #[command(flatten)]
    Guest(GuestCommand),
    /// Save a VM's state, memory and writable drives to a new directory, pausing the VM meanwhile
    Snapshot(SnapshotArgs),
    /// Run a snapshot on temporary copies of its drives, in a pane or, outside a session, on this terminal
    Restore(RestoreArgs),
    /// Print a VM's metrics as JSON
    Metrics {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        _json: qd_command::output::AlwaysJsonArgs,
    },
    /// Send a request to a VM's API, such as `qd vm api GET /vm/config`; without arguments, print the socket path
    Api(ApiArgs),
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PlacementArgs {
    /// Run on this terminal instead of in a pane, even inside a session
    #[arg(long, visible_alias = "console")]
    pub(crate) headless: bool,
    /// Side of the focused pane on which to open the new one
    #[arg(short, long, value_name = "left|right|up|down")]
    pub(crate) direction: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct EngineArgs {
    /// Engine: kvm, or qemu for emulation, which is slower and has no snapshots (default: auto, which is kvm where
    /// it works and with --api-sock)
    #[arg(long, value_name = "auto|kvm|qemu")]
    engine: Option<EngineChoice>,
}

impl EngineArgs {
    pub(super) fn choice(self) -> EngineChoice {
        self.engine.unwrap_or(EngineChoice::Auto)
    }

    /// Returns the pane's option, unless it is the default.
    pub(super) fn setting(self) -> (&'static str, Option<String>) {
        ("engine", self.engine.map(|engine| engine.as_str().to_owned()))
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LinuxArgs {
    /// Kernel to boot, an ELF vmlinux or a bzImage (default: the newest in /boot)
    #[arg(short, long, value_name = "FILE")]
    pub(crate) kernel: Option<PathBuf>,
    /// Statically linked busybox (default: the first on PATH)
    #[arg(long, value_name = "FILE")]
    pub(crate) busybox: Option<PathBuf>,
    /// Guest memory, such as 512M or 1G; a bare number is MiB
    #[arg(short, long, value_name = "SIZE", default_value = "256M")]
    pub(crate) memory: String,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    #[command(flatten)]
    pub(crate) place: PlacementArgs,
}

#[derive(Debug, Clone, Default, Args)]
#[command(group = clap::ArgGroup::new("guest").multiple(true))]
pub(crate) struct RunArgs {
    /// VM configuration in Firecracker's JSON format
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["kernel", "initrd", "drive", "net", "cpus", "memory", "append"])]
    pub(crate) config_file: Option<PathBuf>,
    /// Kernel to boot, an ELF vmlinux or a bzImage
    #[arg(short, long, value_name = "FILE", group = "guest")]
    pub(crate) kernel: Option<PathBuf>,
    /// Initial RAM disk
    #[arg(long, value_name = "FILE", requires = "kernel")]
    pub(crate) initrd: Option<PathBuf>,
    /// Raw or qcow2 drive image, read-only with :ro; repeatable. Without --initrd, the first is the root device, and
    /// without --kernel it also provides the kernel. A qcow2 image runs from a copy, which is kept
    #[arg(long, value_name = "FILE[:ro]", group = "guest")]
    pub(crate) drive: Vec<String>,
    /// Host tap device for a network interface; repeatable
    #[arg(long, value_name = "TAP", requires = "guest")]
    pub(crate) net: Vec<String>,
    /// Number of vCPUs (default: 1)
    #[arg(long, value_name = "N", requires = "guest")]
    pub(crate) cpus: Option<String>,
    /// Guest memory, such as 512M or 1G; a bare number is MiB (default: 128M; 512M for a cloud image; enough for
    /// an OCI image)
    #[arg(short, long, value_name = "SIZE", requires = "guest")]
    pub(crate) memory: Option<String>,
    /// Extra kernel command-line arguments
    #[arg(long, value_name = "WORDS", requires = "guest", allow_hyphen_values = true)]
    pub(crate) append: Option<String>,
    /// VM name (default: vm)
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Socket for the Firecracker API. Without --config-file or --kernel, the VM waits to be configured through it
    #[arg(long, value_name = "PATH")]
    pub(crate) api_sock: Option<PathBuf>,
    /// Action when the guest reboots: stop the VM, as Firecracker does, or restart it
    #[arg(long, value_name = "stop|restart", default_value = "stop")]
    pub(crate) on_reboot: OnReboot,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    #[command(flatten)]
    pub(crate) place: PlacementArgs,
    #[command(flatten)]
    pub(crate) image: super::image::ImageArgs,
}

impl RunArgs {
    pub(super) fn engine(&self) -> EngineChoice {
        match self.api_sock {
            Some(_) => self.engine.choice().without_fallback(),
            None => self.engine.choice(),
        }
    }

    /// Returns the configuration from the flags, if there is a kernel or a drive to take it from.
    pub(super) fn quick_config(&self) -> Option<QuickConfig> {
        let path = |p: &PathBuf| p.display().to_string();
        (self.kernel.is_some() || !self.drive.is_empty()).then(|| QuickConfig {
            kernel: self.kernel.as_ref().map(path).unwrap_or_default(),
            initrd: self.initrd.as_ref().map(path),
            drives: self.drive.clone(),
            nets: self.net.clone(),
            cpus: self.cpus.clone(),
            memory: self.memory.clone(),
            append: self.append.clone(),
        })
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct JailArgs {
    /// VM configuration in Firecracker's JSON format
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config_file: PathBuf,
    /// VM name
    #[arg(long, default_value = DEFAULT_NAME)]
    pub(crate) id: String,
    /// Numeric user ID to run as
    #[arg(long)]
    pub(crate) uid: u32,
    /// Numeric group ID to run as
    #[arg(long)]
    pub(crate) gid: u32,
    /// Parent directory of the jails
    #[arg(long, value_name = "DIR", default_value = "/srv/qd-jail")]
    pub(crate) chroot_base_dir: PathBuf,
    /// Network namespace to join, such as /run/netns/NAME
    #[arg(long, value_name = "PATH")]
    pub(crate) netns: Option<PathBuf>,
    /// cgroup v2 limit, such as memory.max=1G or pids.max=64; repeatable
    #[arg(long, value_name = "FILE=VALUE", value_parser = limit)]
    pub(crate) cgroup: Vec<(String, String)>,
}

/// Parses a cgroup limit into its file name and value.
fn limit(text: &str) -> Result<(String, String), Refused> {
    match text.split_once('=') {
        Some((file, value)) if !file.is_empty() && !file.contains('/') => Ok((file.to_owned(), value.to_owned())),
        _ => Err("expected FILE=VALUE, such as memory.max=1G".into()),
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TargetArgs {
    /// VM name (default: the only running VM)
    pub(crate) name: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotArgs {
    /// Directory to create for the snapshot; it must not exist
    pub(crate) dir: PathBuf,
    /// VM name (default: the only running VM)
    #[arg(long)]
    pub(crate) name: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreArgs {
    /// Snapshot directory
    pub(crate) dir: PathBuf,
    /// Replacement tap device; repeat for each network interface, in order (default: those in the snapshot)
    #[arg(long, value_name = "TAP")]
    pub(crate) net: Vec<String>,
    /// VM name (default: vm)
    #[arg(long)]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) place: PlacementArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ApiArgs {
    /// VM name (default: the only running VM)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// HTTP method: GET, PUT or PATCH
    #[arg(requires = "path")]
    pub(crate) method: Option<String>,
    /// Request path, such as /machine-config
    pub(crate) path: Option<String>,
    /// JSON request body
    pub(crate) body: Option<String>,
}
