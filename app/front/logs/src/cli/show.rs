//! `qd logs LOG`: uses the full screen on a terminal, and otherwise prints.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, IsTerminal},
    os::{
        fd::{AsFd, AsRawFd},
        unix::{fs::FileTypeExt, process::CommandExt},
    },
    process::{Command, Stdio},
    time::Duration,
};

use qd_command::{
    Cli, Failure, ResultExt,
    output::{self, print_stderr},
    pane::{open_tool, tool_shortage},
    time::TimeArg,
};
use qd_logs_view::Pattern;
use qd_pane::service_logs::{Service, ServiceKind};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{
    args::{InputArgs, OutputFormat, QueryArgs, ReadingArgs},
    operands,
    show_args::{ShowArgs, TailLength},
    view,
};
use crate::services::{self, Operands};

/// The number of entries that tail and `journalctl --follow` start with.
const DEFAULT_TAIL: usize = 10;
/// The number of entries that `journalctl --pager-end` shows.
const PAGER_END_TAIL: usize = 1000;
/// How long a pipe may be silent before the user learns that it is being read.
const STDIN_NOTICE_DELAY: Duration = Duration::from_secs(2);

/// Runs `qd logs tail`.
pub(super) fn tail(cli: &Cli, mut args: ShowArgs) -> Result<(), Failure> {
    args.tail = args
        .tail
        .or((!args.follow && !args.time.is_set()).then_some(TailLength::Last(DEFAULT_TAIL)));
    run(cli, args)
}

pub(super) fn run(cli: &Cli, mut args: ShowArgs) -> Result<(), Failure> {
    let wants_text = args.no_pager || args.json || args.output.is_some() || args.tail.is_some() && !args.follow;
    let is_full_screen = !wants_text && io::stdout().is_terminal() && File::open("/dev/tty").is_ok();
    let shortage = is_full_screen.then(tool_shortage).flatten();
    if let Some(shortage) = shortage {
        print_stderr(&format!(
            "printing up to {PAGER_END_TAIL} entries, because the viewer cannot start: {shortage}"
        ));
        args.pager_end = true;
    }
    let is_full_screen = is_full_screen && shortage.is_none();
    if args.kernel {
        return show_kernel(cli, &args, is_full_screen);
    }
    if args.boot {
        start_at_boot(&mut args)?;
    }
    if is_full_screen
        && args.unit.is_empty()
        && let Some(name) = operands::name_for_root_view(&args.paths)
    {
        let mut settings = view::reading_settings(&args.reading)?;
        settings.extend([("service", Some(name.clone())), ("filter", filter_text(&args)?)]);
        return open_tool(cli, "logs", &settings);
    }
    let mut operands = operands::resolve_for_show(cli, &args.paths, &args.unit)?;
    if args.paths.is_empty() && args.unit.is_empty() {
        if has_piped_input(is_full_screen) {
            operands.paths.push("-".to_owned());
        } else if args.selects_entries() {
            operands.services.push(system_logs()?);
        } else if is_full_screen {
            return open_tool(cli, "logs", &[("services", Some("true".to_owned()))]);
        } else {
            return super::list::run(cli, &Default::default(), args.format());
        }
    }
    if is_full_screen {
        open(cli, &args, &operands)
    } else {
        print(cli, args, operands)
    }
}

fn start_at_boot(args: &mut ShowArgs) -> Result<(), Failure> {
    let stat = std::fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let seconds = stat.lines().find_map(|line| line.strip_prefix("btime "));
    let boot = TimeArg::parse(seconds.unwrap_or_default()).context("cannot read the time of the boot")?;
    let now = qd_kit::now().at;
    args.time.since = args
        .time
        .since
        .take()
        .into_iter()
        .chain([boot])
        .max_by_key(|time| time.resolve(now));
    Ok(())
}

/// Returns whether standard input is a pipe or a file. ssh and cron supply an empty pipe, so silence is reported.
fn has_piped_input(is_full_screen: bool) -> bool {
    use rustix::fs::FileType;
    let stdin = io::stdin();
    let kind = rustix::fs::fstat(&stdin).map(|info| FileType::from_raw_mode(info.st_mode));
    if kind == Ok(FileType::Fifo) && !is_full_screen {
        let mut waiting = [PollFd::new(&stdin, PollFlags::IN)];
        let _interrupted = poll(&mut waiting, Timespec::try_from(STDIN_NOTICE_DELAY).ok().as_ref());
        if !waiting[0].revents().contains(PollFlags::IN) {
            print_stderr("reading standard input, which is empty so far; `qd logs list` lists this machine's logs");
        }
    }
    matches!(kind, Ok(FileType::Fifo | FileType::RegularFile))
}

fn system_logs() -> Result<Service, Failure> {
    let mut locations = crate::pane::system_locations();
    if locations.is_empty() && qd_pane::service_logs::has_journal() {
        locations.push(services::JOURNAL.to_owned());
    }
    if locations.is_empty() {
        return Err(Failure::failed(
            "no journal or readable system log was found: name a file or a service; `qd logs` lists them",
        ));
    }
    let name = if locations == [services::JOURNAL] {
        "journal"
    } else {
        "logs"
    };
    Ok(Service::new(ServiceKind::System, name, locations))
}

/// Returns the flags that select entries as one filter.
fn filter_text(args: &ShowArgs) -> Result<Option<String>, Failure> {
    let mut terms = args.filter.clone();
    terms.extend(args.level.map(|level| format!("level:>={level}")));
    if let Some(regex) = &args.grep {
        Pattern::regex(regex).map_err(Failure::usage)?;
        terms.extend((!regex.is_empty()).then(|| regex_term(regex)));
    }
    view::filter_setting(&terms, &args.time)
}

/// Converts the value of `--grep` to a term of a filter.
fn regex_term(regex: &str) -> String {
    let (mut term, mut chars, mut has_capital) = ("/".to_owned(), regex.chars(), false);
    while let Some(c) = chars.next() {
        match c {
            '\\' => term.extend([c].into_iter().chain(chars.next())),
            '/' => term.push_str(r"\/"),
            _ => term.push(c),
        }
        has_capital |= c.is_uppercase();
    }
    term + if has_capital { "/" } else { "/i" }
}

/// Copies a pipe to a file without a name, which no exit can leave behind.
fn spool(input: File, reading: &ReadingArgs) -> io::Result<File> {
    let file = tempfile::tempfile()?;
    let (copy, mode) = (file.try_clone()?, view::CopyMode::new(reading));
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(move || view::copy_input(input, copy, mode))?;
    Ok(file)
}

fn remove_repeats(locations: &mut Vec<String>) {
    let mut seen = HashSet::new();
    locations.retain(|location| seen.insert(location.clone()));
}

fn open(cli: &Cli, args: &ShowArgs, operands: &Operands) -> Result<(), Failure> {
    let (mut settings, filter) = (view::reading_settings(&args.reading)?, filter_text(args)?);
    let (mut names, mut locations, mut spools) = (operands.service_names(), Vec::new(), Vec::new());
    for path in &operands.paths {
        let (name, input) = if path == "-" && io::stdin().is_terminal() {
            return Err(Failure::usage("cannot view standard input: it is a terminal"));
        } else if path == "-" {
            (
                "standard input",
                io::stdin().as_fd().try_clone_to_owned().map(File::from),
            )
        } else if std::fs::metadata(path).is_ok_and(|info| info.file_type().is_fifo()) {
            (path.as_str(), File::open(path))
        } else {
            locations.push(view::location(cli, path)?);
            continue;
        };
        let file = input
            .and_then(|input| spool(input, &args.reading))
            .context(format_args!("cannot read {name}"))?;
        names.push(name.to_owned());
        locations.push(format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()));
        spools.push(file);
    }
    if !io::stdin().is_terminal() {
        // The keys come from the terminal that the screen is drawn on.
        rustix::stdio::dup2_stdin(io::stdout()).context("cannot read the terminal")?;
    }
    remove_repeats(&mut locations);
    settings.extend(view::source_settings(&names, operands, locations));
    settings.push(("filter", filter));
    open_tool(cli, "logs", &settings)
}

fn print(cli: &Cli, args: ShowArgs, mut operands: Operands) -> Result<(), Failure> {
    remove_repeats(&mut operands.paths);
    let is_only_stdin = operands.paths == ["-"] && operands.services.is_empty();
    let tail = match args.tail {
        Some(TailLength::Last(count)) => Some(count),
        None if args.pager_end => Some(PAGER_END_TAIL),
        None if args.follow && !args.time.is_set() && !is_only_stdin => Some(DEFAULT_TAIL),
        _ => None,
    };
    let query = QueryArgs {
        output: args.format(),
        input: InputArgs {
            paths: args.paths,
            filter: args.filter,
            filter_out: Vec::new(),
            grep: args.grep,
            level: args.level.map(|level| level.to_string()),
            time: args.time,
            original_path: None,
            as_service: false,
            operands: Some(operands),
        },
        follow: args.follow,
        tail,
        reading: args.reading,
        ..QueryArgs::default()
    };
    super::query::run(cli, &query)
}

/// Hands `--kernel` to the kernel's pane or command, which only have the current boot.
fn show_kernel(cli: &Cli, args: &ShowArgs, is_full_screen: bool) -> Result<(), Failure> {
    let filter = filter_text(args)?;
    if is_full_screen {
        return open_tool(cli, "kernel", &[("filter", filter)]);
    }
    let mut command = Command::new(qd_pane::executable());
    command
        .args(["kernel", "--headless"])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit());
    command
        .args(filter.map(|text| format!("--filter={text}")))
        .args(args.follow.then_some("--follow"));
    command.args((args.format() == OutputFormat::Json).then_some("--json"));
    match args.tail {
        _ if args.format() == OutputFormat::Csv => Err(Failure::usage("CSV is unsupported with --kernel: use --json")),
        Some(TailLength::Last(_)) if args.follow => Err(Failure::usage(
            "--tail is unsupported with --kernel --follow: use --since",
        )),
        Some(TailLength::Last(count)) => {
            let result = command.output().context("cannot run qd kernel")?;
            let lines = Vec::from_iter(result.stdout.split_inclusive(|byte| *byte == b'\n'));
            // The later lines of a report are indented.
            let entries = Vec::from_iter(lines.chunk_by(|_, next| next.starts_with(b"    ")));
            output::print_data(&entries[entries.len().saturating_sub(count)..].concat().concat());
            Failure::check_status(result.status.code().map_or(1, |code| code as u8))
        }
        _ => Err(command.exec()).context("cannot run qd kernel"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grep_keeps_its_meaning_in_a_filter() {
        assert_eq!([r"/api\/\S+ x", "GET"].map(regex_term), [r"/\/api\/\S+ x/i", "/GET/"]);
    }
}
