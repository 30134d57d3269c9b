//! Firecracker's flags, defaults and exit statuses, used when the program is run as `firecracker`.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Parser;
use qd_command::{
    Failure, ResultExt,
    output::{print, print_stderr},
};
use qd_os::text::escape_controls;
use qd_vm_host::{
    Instance, Settings,
    model::{
        API_VERSION, Action,
        config::{Level, Logger, Metrics},
    },
    names,
    vm::Seccomp,
};

use super::{run, runtime};

/// Firecracker's exit status for invalid arguments.
const BAD_ARGUMENTS: u8 = 153;

/// Firecracker's flags.
#[derive(Debug, Parser)]
#[command(name = "firecracker", disable_version_flag = true, disable_help_subcommand = true)]
struct Flags {
    /// Path to unix domain socket used by the API.
    #[arg(long, value_name = "PATH", default_value = "/run/firecracker.socket")]
    api_sock: PathBuf,
    /// MicroVM unique identifier.
    #[arg(long, default_value = "anonymous-instance")]
    id: String,
    /// File with the microVM's configuration in JSON.
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// File with metadata in JSON for MMDS.
    #[arg(long, value_name = "FILE")]
    metadata: Option<PathBuf>,
    /// Run without an API; needs --config-file.
    #[arg(long, requires = "config_file")]
    no_api: bool,
    /// File or named pipe for the log.
    #[arg(long, value_name = "PATH")]
    log_path: Option<String>,
    /// Log level: Off, Error, Warn, Info, Debug or Trace
    #[arg(long)]
    level: Option<String>,
    /// Log only messages from this module
    #[arg(long)]
    module: Option<String>,
    /// Include the level in each log line
    #[arg(long)]
    show_level: bool,
    /// Include the origin in each log line
    #[arg(long)]
    show_log_origin: bool,
    /// File or named pipe for metrics.
    #[arg(long, value_name = "PATH")]
    metrics_path: Option<String>,
    /// Maximum size of an API request, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = qd_vm_host::api::PAYLOAD)]
    http_api_max_payload_size: usize,
    /// Maximum size of the MMDS data store, in bytes (default: --http-api-max-payload-size)
    #[arg(long, value_name = "BYTES")]
    mmds_size_limit: Option<usize>,
    /// Run without seccomp filters.
    #[arg(long, conflicts_with = "seccomp_filter")]
    no_seccomp: bool,
    /// Custom seccomp filters (unsupported)
    #[arg(long, value_name = "FILE")]
    seccomp_filter: Option<PathBuf>,
    /// Log the time from start until the guest signals that it has booted
    #[arg(long)]
    boot_timer: bool,
    /// Accepted with a warning: devices use MMIO.
    #[arg(long)]
    enable_pci: bool,
    /// Process start time (wall clock), in microseconds; ignored
    #[arg(long, value_name = "US")]
    start_time_us: Option<u64>,
    /// Process start time (CPU), in microseconds; ignored
    #[arg(long, value_name = "US")]
    start_time_cpu_us: Option<u64>,
    /// CPU time of the parent process, in microseconds; ignored
    #[arg(long, value_name = "US")]
    parent_cpu_time_us: Option<u64>,
    /// Print the version.
    #[arg(long)]
    version: bool,
    /// Print the format version of the snapshots that are written.
    #[arg(long)]
    snapshot_version: bool,
    /// Print the format version of a snapshot's state file.
    #[arg(long, value_name = "FILE")]
    describe_snapshot: Option<String>,
}

/// Runs in Firecracker mode and returns the exit status.
pub(crate) fn run() -> u8 {
    let flags = match Flags::try_parse() {
        Ok(flags) => flags,
        Err(e) if e.use_stderr() => {
            let _gone = io::stderr().write_all(escape_controls(&e.to_string()).as_bytes());
            return BAD_ARGUMENTS;
        }
        Err(help) => {
            let _gone = help.print();
            return 0;
        }
    };
    if flags.version {
        print(&format!("Firecracker v{API_VERSION}\n"));
        return 0;
    }
    let Err(failure) = serve_or_describe(&flags) else {
        return 0;
    };
    if !failure.text.is_empty() {
        print_stderr(&failure.text);
    }
    1
}

fn serve_or_describe(flags: &Flags) -> Result<(), Failure> {
    if !flags.snapshot_version && flags.describe_snapshot.is_none() {
        return serve(flags);
    }
    let version = qd_vm_host::vm::snapshot_version(flags.describe_snapshot.as_deref());
    print(&format!("{}\n", version.map_err(Failure::failed)?));
    Ok(())
}

fn level(word: &str) -> Result<Level, Failure> {
    match word.to_ascii_lowercase().as_str() {
        "off" => Ok(Level::Off),
        "error" => Ok(Level::Error),
        "warn" | "warning" => Ok(Level::Warning),
        "info" => Ok(Level::Info),
        "debug" => Ok(Level::Debug),
        "trace" => Ok(Level::Trace),
        _ => Err(Failure::usage(format!(
            "invalid log level `{word}`: expected Off, Error, Warn, Info, Debug or Trace"
        ))),
    }
}

fn serve(flags: &Flags) -> Result<(), Failure> {
    names::check(&flags.id).map_err(Failure::usage)?;
    if flags.seccomp_filter.is_some() {
        return Err(Failure::usage(
            "custom seccomp filters (--seccomp-filter) are unsupported",
        ));
    }
    if flags.enable_pci {
        print_stderr(
            "warning: --enable-pci: PCI is unsupported, so devices use MMIO; the guest kernel needs CONFIG_VIRTIO_MMIO",
        );
    }
    runtime()?.block_on(async {
        let instance = Instance::new(Settings {
            boot_timer: flags.boot_timer,
            seccomp: if flags.no_seccomp {
                Seccomp::Disabled
            } else {
                Seccomp::Enabled
            },
            ..Settings::new(&flags.id, Arc::new(|| ()))
        });
        let act = |action| instance.act(action).map(drop).map_err(Failure::failed);
        let logger = Logger {
            log_path: flags.log_path.clone(),
            level: flags.level.as_deref().map(level).transpose()?,
            show_level: flags.show_level.then_some(true),
            show_log_origin: flags.show_log_origin.then_some(true),
            module: flags.module.clone(),
        };
        if logger != Logger::default() {
            act(Action::Logger(logger))?;
        }
        if let Some(metrics_path) = flags.metrics_path.clone() {
            act(Action::Metrics(Metrics {
                metrics_path,
                ..Metrics::default()
            }))?;
        }
        let listen = || run::listen_api(&flags.api_sock, &instance, flags.http_api_max_payload_size);
        let _api = (!flags.no_api).then(listen).transpose()?;
        if let Some(file) = &flags.config_file {
            instance.configure(run::read_config(file)?).map_err(Failure::failed)?;
        }
        instance.set_mmds_limit(flags.mmds_size_limit.unwrap_or(flags.http_api_max_payload_size));
        if let Some(file) = &flags.metadata {
            let text = qd_os::input::read_text(file, 64 << 20).context(file.display())?;
            act(Action::PutMmds(serde_json::from_str(&text).context(file.display())?))?;
        }
        if flags.config_file.is_some() {
            run::start(&instance).await?;
        }
        run::serve(&instance, "").await
    })
}
