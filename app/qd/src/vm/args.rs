//! The grammar of `qd vm`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use qd_vm_host::{OnReboot, Short};

/// `qd vm`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum VmCommand {
    /// Run a microVM from Firecracker's JSON or from a kernel and drives.
    ///
    /// In a session's terminal it opens in a pane; elsewhere, and with --headless, its serial console is this terminal until
    /// the guest ends, and Ctrl-] asks it to.
    Run(Box<RunArgs>),
    /// Boot the built-in guest, a small shell that needs no files.
    Demo(PlaceArgs),
    /// Boot a Linux shell from this machine's kernel and a static busybox
    Linux(LinuxArgs),
    /// Run a microVM as a process of its own that sees nothing but its files: its own root directory, namespaces and control
    /// group, and a user that may do nothing.
    Jail(Box<JailArgs>),
    /// The first process of a jail.
    #[command(hide = true)]
    Jailed(Box<JailArgs>),
    /// List the machines that run.
    Ls {
        #[command(flatten)]
        only: crate::filter::FilterArgs,
        /// As JSON, with all their numbers.
        #[arg(long)]
        json: bool,
    },
    /// Join a machine's serial console; Ctrl-] leaves it.
    Console(WhichArgs),
    /// Pause a machine.
    Pause(WhichArgs),
    /// Resume a paused machine.
    Resume(WhichArgs),
    /// Ask a machine's guest to end, and end it when it does not within 10 seconds.
    Stop(WhichArgs),
    /// End a machine at once.
    Kill(WhichArgs),
    /// Kill a machine and boot it again.
    Restart(WhichArgs),
    /// Save a machine's state, memory and writable drives into a new directory; it is paused meanwhile.
    Snapshot(SnapshotArgs),
    /// Run a snapshot on temporary copies of its drives: in a session in a pane, elsewhere on this terminal.
    Restore(RestoreArgs),
    /// A machine's metrics, as JSON.
    Metrics(WhichArgs),
    /// Send a request to a machine's API: `qd vm api GET /vm/config`. Without one, print where its socket is.
    Api(ApiArgs),
}

/// Where a machine is seen.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PlaceArgs {
    /// Run here and not in a pane, though this terminal is inside a session.
    #[arg(long, visible_alias = "console")]
    pub(crate) headless: bool,
    /// Where the pane goes.
    #[arg(short, long, value_name = "left|right|up|down")]
    pub(crate) direction: Option<String>,
}

/// `qd vm linux`.
#[derive(Debug, Clone, Args)]
pub(crate) struct LinuxArgs {
    /// Kernel to boot, an ELF vmlinux or a bzImage (default: the newest in /boot)
    #[arg(short, long, value_name = "FILE")]
    pub(crate) kernel: Option<PathBuf>,
    /// Statically linked busybox (default: the first on PATH)
    #[arg(long, value_name = "FILE")]
    pub(crate) busybox: Option<PathBuf>,
    /// Guest memory, such as 512M or 1G
    #[arg(short, long, value_name = "SIZE", default_value = "256M")]
    pub(crate) memory: String,
    #[command(flatten)]
    pub(crate) place: PlaceArgs,
}

/// `qd vm run`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    /// The machine's configuration as Firecracker has it.
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["kernel", "initrd", "drive", "net", "cpus", "memory", "append"])]
    pub(crate) config_file: Option<PathBuf>,
    /// The kernel: an ELF vmlinux or a bzImage.
    #[arg(short, long, value_name = "FILE")]
    pub(crate) kernel: Option<PathBuf>,
    /// The initial file system.
    #[arg(long, value_name = "FILE", requires = "kernel")]
    pub(crate) initrd: Option<PathBuf>,
    /// A drive's file, with :ro behind it if it may only be read. May be given again; without an initrd the first is the root.
    #[arg(long, value_name = "FILE[:ro]", requires = "kernel")]
    pub(crate) drive: Vec<String>,
    /// A tap of the host for a network device. May be given again.
    #[arg(long, value_name = "TAP", requires = "kernel")]
    pub(crate) net: Vec<String>,
    /// vCPUs.
    #[arg(long, value_name = "N", requires = "kernel")]
    pub(crate) cpus: Option<String>,
    /// Memory: 512M, 1G.
    #[arg(short, long, value_name = "SIZE", requires = "kernel")]
    pub(crate) memory: Option<String>,
    /// More words for the kernel's command line.
    #[arg(long, value_name = "WORDS", requires = "kernel", allow_hyphen_values = true)]
    pub(crate) append: Option<String>,
    /// The machine's name.
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// A socket for Firecracker's API. Without a configuration or a kernel the machine waits for what is said there.
    #[arg(long, value_name = "PATH")]
    pub(crate) api_sock: Option<PathBuf>,
    /// What a reboot of the guest does: stop the machine, as Firecracker does, or restart it.
    #[arg(long, value_name = "stop|restart", default_value = "stop")]
    pub(crate) on_reboot: OnReboot,
    #[command(flatten)]
    pub(crate) place: PlaceArgs,
}

impl RunArgs {
    /// The machine in a few words, if it was given so.
    pub(super) fn short(&self) -> Option<Short> {
        let path = |p: &PathBuf| p.display().to_string();
        Some(Short {
            kernel: path(self.kernel.as_ref()?),
            initrd: self.initrd.as_ref().map(path),
            drives: self.drive.clone(),
            nets: self.net.clone(),
            cpus: self.cpus.clone(),
            memory: self.memory.clone(),
            append: self.append.clone(),
        })
    }
}

/// `qd vm jail`.
#[derive(Debug, Clone, Args)]
pub(crate) struct JailArgs {
    /// The machine's configuration as Firecracker has it.
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config_file: PathBuf,
    /// The machine's name.
    #[arg(long, default_value = "vm")]
    pub(crate) id: String,
    /// The user it runs as, by number.
    #[arg(long)]
    pub(crate) uid: u32,
    /// Its group, by number.
    #[arg(long)]
    pub(crate) gid: u32,
    /// The directory that jails are in.
    #[arg(long, value_name = "DIR", default_value = "/srv/qd-jail")]
    pub(crate) chroot_base_dir: PathBuf,
    /// A network namespace for it: /run/netns/NAME.
    #[arg(long, value_name = "PATH")]
    pub(crate) netns: Option<PathBuf>,
    /// A limit of its control group (version 2): memory.max=1G, pids.max=64. May be given again.
    #[arg(long, value_name = "FILE=VALUE", value_parser = limit)]
    pub(crate) cgroup: Vec<(String, String)>,
}

/// A control group's file and what is written there.
fn limit(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((file, value)) if !file.is_empty() && !file.contains('/') => Ok((file.to_owned(), value.to_owned())),
        _ => Err("a limit is the name of a file and a value: memory.max=1G".to_owned()),
    }
}

/// Which machine.
#[derive(Debug, Clone, Args)]
pub(crate) struct WhichArgs {
    /// The machine; the only one that runs when not given.
    pub(crate) name: Option<String>,
}

/// `qd vm snapshot`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SnapshotArgs {
    /// The directory, which must not be there yet.
    pub(crate) dir: PathBuf,
    /// The machine; the only one that runs when not given.
    #[arg(long)]
    pub(crate) name: Option<String>,
}

/// `qd vm restore`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RestoreArgs {
    /// The snapshot's directory.
    pub(crate) dir: PathBuf,
    /// Another tap for the first network interface. May be given again for the next.
    #[arg(long, value_name = "TAP")]
    pub(crate) net: Vec<String>,
    /// The machine's name.
    #[arg(long, default_value = "vm")]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) place: PlaceArgs,
}

/// `qd vm api`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ApiArgs {
    /// The machine; the only one that runs when not given.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// GET, PUT or PATCH.
    #[arg(requires = "path")]
    pub(crate) method: Option<String>,
    /// The path, such as /machine-config.
    pub(crate) path: Option<String>,
    /// The body, in JSON.
    pub(crate) body: Option<String>,
}
