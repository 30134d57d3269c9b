//! `qd kernel`: opens the kernel pane, or prints a kernel log with its reports folded.

use std::{
    fmt::Write as _,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use qd_command::{
    Cli, Failure,
    FlagMeaning::Foreign,
    ShortFlag, control,
    filter::{self, FilterArgs},
    output, pane, remote, rows,
    time::TimeArgs,
};
use qd_core::{Bytes, TimeContext};
use qd_kernel::{Entry, KernelStatus, LogReader, Module, ReadState, Source};

use crate::tail::Tail;

#[derive(Debug, Clone, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Without a command, this opens the kernel pane in a session. Elsewhere it prints the log."
)]
pub(crate) struct KernelArgs {
    #[command(subcommand)]
    command: Option<KernelCommand>,
    #[command(flatten)]
    log: LogArgs,
    /// Print instead of opening a pane, even in a session
    #[arg(long)]
    headless: bool,
}

#[derive(Debug, Clone, Subcommand)]
enum KernelCommand {
    /// Print only the reports: oopses, warnings, panics, OOM kills, lockups, segfaults, device errors and full tables
    Reports(LogArgs),
    /// List the loaded modules and which of them are written in Rust
    Modules {
        #[command(flatten)]
        source: SourceArgs,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Print the kernel's release, taint flags and Rust support
    Status(SourceArgs),
}

#[derive(Debug, Clone, Args)]
struct SourceArgs {
    /// Saved dmesg, syslog, journalctl, pstore or console output, also as ssh://host/path, or - for standard input
    /// (default: piped input, else this machine)
    file: Option<PathBuf>,
    /// Read the serial console of a running VM (see qd vm ls)
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    vm: Option<String>,
    /// Print JSON, with null for unknown values; a log has one object per line
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Args)]
struct LogArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Keep printing new messages
    #[arg(short, long)]
    follow: bool,
    /// Print only the last N matching entries (default: all)
    #[arg(short = 'n', long, value_name = "N", alias = "lines", conflicts_with = "follow")]
    tail: Option<usize>,
    /// Also print the original lines of each report
    #[arg(long, conflicts_with = "json")]
    original: bool,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    time: TimeArgs,
}

impl SourceArgs {
    fn source(&self) -> Result<Source, Failure> {
        Ok(match (&self.file, &self.vm) {
            (Some(path), _) if path == Path::new("-") => Source::Stdin,
            (Some(path), _) => Source::from_path(path.clone()),
            (None, Some(name)) => {
                control::start_lazy_pane("vm", control::DEFAULT_VM, Some(name))?;
                Source::Vm {
                    name: name.clone(),
                    socket_dir: control::socket_dir("vm")?,
                }
            }
            (None, None) => Source::from_redirected_stdin().unwrap_or_else(|| {
                let stdin = std::fs::metadata("/dev/stdin").map(|metadata| metadata.file_type());
                if stdin.is_ok_and(|kind| kind.is_fifo() || kind.is_file()) {
                    output::print_stderr(
                        "standard input has no data yet, so this machine's kernel is shown; pass - to wait for it",
                    );
                }
                Source::Host
            }),
        })
    }
}

#[derive(clap::Subcommand)]
pub(crate) enum KernelCommands {
    /// Show the kernel's log with folded oops, OOM and panic reports, its taint flags and its modules
    Kernel(Box<KernelArgs>),
}

impl qd_command::Command for KernelCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[
        ("kernel", 'l', Foreign("dmesg's --level")),
        ("kernel", 's', Foreign("dmesg's --buffer-size")),
    ];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Kernel(mut args) = self;
        let source = match &mut args.command {
            Some(KernelCommand::Reports(log)) => &mut log.source,
            Some(KernelCommand::Modules { source, .. } | KernelCommand::Status(source)) => source,
            None => &mut args.log.source,
        };
        let is_guess =
            |path: &&Path| matches!(path.to_str(), Some("log" | "logs" | "dmesg" | "tail")) && !path.is_file();
        if let Some(path) = source.file.as_deref().filter(is_guess) {
            return Err(Failure::failed(format!(
                "file {} not found; `qd kernel` shows this machine's kernel log",
                path.display()
            )));
        }
        let copy = source.file.as_deref().filter(|path| remote::is_remote(path));
        let copy = copy.map(remote::InputFile::open).transpose()?;
        if let Some(copy) = &copy {
            source.file = Some(copy.path().to_owned());
            // The copy neither grows nor outlives this command.
            args.headless = true;
            if args.log.follow || matches!(&args.command, Some(KernelCommand::Reports(log)) if log.follow) {
                return Err(Failure::usage(
                    "--follow is unsupported for ssh://; qd logs view follows it",
                ));
            }
        }
        run(cli, &args)
    }

    fn socket_kind(path: &[&str], flag: Option<&str>) -> Option<&'static str> {
        (path.first() == Some(&"kernel") && flag == Some("vm")).then_some("vm")
    }
}

fn run(cli: &Cli, args: &KernelArgs) -> Result<(), Failure> {
    match &args.command {
        Some(KernelCommand::Reports(log)) => print_log(log, &log.source.source()?, true),
        Some(KernelCommand::Modules { source, filter }) => print_modules(source, filter),
        Some(KernelCommand::Status(source)) => print_status(source),
        None => {
            let (log, source) = (&args.log, args.log.source.source()?);
            // The session cannot read this process's pipes, and an error about the file belongs on this terminal.
            let is_shared = |path: &PathBuf| path.is_file() && !path.starts_with("/dev") && !path.starts_with("/proc");
            let is_private = source == Source::Stdin || !log.source.file.as_ref().is_none_or(is_shared);
            let needs_output = log.source.json || log.original || log.tail.is_some() || is_private;
            if pane::should_open(args.headless || needs_output) {
                open_pane(cli, log)
            } else {
                print_log(log, &source, false)
            }
        }
    }
}

fn open_pane(cli: &Cli, args: &LogArgs) -> Result<(), Failure> {
    let filter = args.filter.within(&args.time)?.compile(&Entry::schema())?;
    let file = args.source.file.as_ref().map(std::path::absolute).transpose();
    let file = file.map_err(Failure::failed)?.map(|path| path.display().to_string());
    let vm = args.source.vm.clone();
    let settings = [("file", file), ("vm", vm), pane::filter_setting(&filter)];
    pane::open(cli, "kernel", &settings, None, None)
}

/// Passes each batch of entries to `consume`, until the log ends or it returns false.
fn read_log(
    source: &Source,
    follow: bool,
    mut consume: impl FnMut(&[Entry]) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let mut reader = LogReader::open(source, follow).map_err(Failure::failed)?;
    reader.notice().into_iter().for_each(output::print_stderr);
    let mut entries = Vec::new();
    loop {
        entries.clear();
        let state = reader.read(&mut entries);
        if !consume(&entries)? || state.map_err(Failure::failed)? == ReadState::End {
            return Ok(());
        }
    }
}

fn print_log(args: &LogArgs, source: &Source, only_reports: bool) -> Result<(), Failure> {
    let filter = args.filter.within(&args.time)?.compile(&Entry::schema())?;
    rows::refuse_sort(&filter)?;
    let now = qd_kit::now();
    let mut remaining = filter.limit().unwrap_or(u64::MAX);
    let (mut lines, mut reports, mut undated, mut lost) = (0, 0, 0, 0_u64);
    let mut tail = args.tail.map(Tail::new);
    read_log(source, args.follow, |entries| {
        let mut text = String::new();
        for entry in entries {
            lines += entry.lines().len();
            reports += usize::from(entry.report.is_some());
            lost = lost.saturating_add(entry.lost.unwrap_or(0));
            let uptime = || entry.uptime().map(|uptime| uptime.as_nanos().cast_signed());
            if let Some(tail) = &mut tail
                && let Some(time) = entry.wall_time().map(|time| time.0.into()).or_else(uptime)
            {
                tail.observe(time);
            }
            if remaining == 0 || only_reports && entry.report.is_none() || !qd_command::redact::matches(&filter, entry)
            {
                continue;
            }
            remaining -= 1;
            undated += usize::from(entry.wall_time().is_none());
            if args.source.json {
                text += &output::json_line(&entry.to_json());
            } else {
                write_entry(&mut text, entry, args.original, &now);
            }
            if let Some(tail) = &mut tail {
                tail.push(std::mem::take(&mut text));
            }
        }
        Ok(output::is_still_open(output::write_data(text.as_bytes()))? && remaining > 0)
    })?;
    output::print_data(&tail.map(Tail::into_text).unwrap_or_default());
    if remaining == filter.limit().unwrap_or(u64::MAX) {
        filter::refuse_doubtful(&filter)?;
    }
    if only_reports && reports == 0 && !args.source.json {
        output::print_stderr(&format!("no reports in {lines} lines of {}", source.name()));
    }
    if lost > 0 {
        output::print_stderr(&format!("the kernel overwrote or dropped {lost} messages"));
    }
    if undated > 0 && filter.window() != (None, None) {
        output::print_stderr(&format!(
            "{undated} entries have no date and pass since: and until:; try uptime:>60s"
        ));
    }
    Ok(())
}

fn write_entry(text: &mut String, entry: &Entry, with_original: bool, now: &TimeContext) {
    let _ = match (entry.wall_time(), entry.uptime()) {
        (Some(time), _) => write!(text, "{} ", time.date_time(&now.zone)),
        (None, Some(uptime)) => write!(text, "[{:5}.{:06}] ", uptime.as_secs(), uptime.subsec_micros()),
        (None, None) => write!(text, "{}", entry.lines().first().map_or("", |line| &line.prefix)),
    };
    let Some(report) = &entry.report else {
        let _ = writeln!(text, "{}", entry.message());
        return;
    };
    let _ = writeln!(text, "{}: {}", report.kind.as_str().to_uppercase(), entry.message());
    for (label, value) in report.details() {
        let _ = writeln!(text, "    {label:<9} {value}");
    }
    for (index, frame) in report.frames.iter().enumerate() {
        let label = if index == 0 { "stack" } else { "" };
        let mark = if report.blamed == Some(index) { '>' } else { ' ' };
        let _ = writeln!(text, "    {label:<7} {mark} {frame}");
    }
    if with_original || !report.is_complete {
        for line in entry.lines() {
            let _ = writeln!(text, "    | {}", line.original());
        }
    } else if entry.lines().len() > 1 {
        let count = entry.lines().len();
        let _ = writeln!(text, "    {:<9} {count} lines; --original prints them", "folded");
    }
}

fn read_status(source: &Source) -> Result<KernelStatus, Failure> {
    if *source == Source::Host {
        return Ok(KernelStatus::read(Path::new("/")));
    }
    let mut status = KernelStatus::default();
    read_log(source, false, |entries| {
        entries.iter().for_each(|entry| status.observe(entry));
        Ok(true)
    })?;
    Ok(status)
}

fn print_status(args: &SourceArgs) -> Result<(), Failure> {
    let source = args.source()?;
    let status = read_status(&source)?;
    if args.json {
        output::print_json(&status.to_json());
    } else {
        for (label, value) in status.details() {
            output::print(&output::labelled(label, 12, &value));
        }
    }
    if source == Source::Host && status.rust_symbols.is_none() {
        output::print_stderr(KernelStatus::HIDDEN_SYMBOLS);
    }
    Ok(())
}

fn print_modules(args: &SourceArgs, filter: &FilterArgs) -> Result<(), Failure> {
    let (filter, source) = (filter.compile(&Module::schema())?, args.source()?);
    let status = read_status(&source)?;
    let Some(all) = &status.modules else {
        return Err(Failure::failed(KernelStatus::explain_missing_modules(&source)));
    };
    let modules = rows::select(&filter, all);
    if args.json {
        output::print_json(&modules.into_iter().map(Module::to_json).collect::<serde_json::Value>());
    } else if all.is_empty() {
        output::print_stderr("no modules are loaded");
    } else {
        let row = |module: &Module| {
            let cells = [
                Some(module.name.clone()),
                module.language().map(str::to_owned),
                module.size.map(|size| Bytes(size).to_string()),
                module.references.map(|count| count.to_string()),
                module.taint.map(qd_kernel::Taint::letters),
                module.used_by.as_ref().map(|users| users.join(",")),
            ];
            Vec::from(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())))
        };
        let header = ["MODULE", "LANGUAGE", "SIZE", "REFERENCES", "TAINT", "USED BY"];
        let rows = Vec::from_iter(modules.into_iter().map(row));
        output::print_data(&output::table(&header, &rows, 2..4));
    }
    if source == Source::Host && status.rust_symbols.is_none() {
        output::print_stderr(KernelStatus::HIDDEN_SYMBOLS);
    }
    Ok(())
}
