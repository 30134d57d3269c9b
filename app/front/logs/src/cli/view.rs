//! `qd logs view`: opens a log pane, creating the session if needed.

use std::{
    fs::{File, OpenOptions},
    io::{self, IsTerminal, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    thread::JoinHandle,
};

use qd_command::{Cli, Failure, LocationResolver, ResultExt, filter::FilterArgs, pane, session, time::TimeArgs};
use qd_logs_elasticsearch::Location;
use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
};

use super::{
    args::{ReadingArgs, ViewArgs},
    operands,
};
use crate::services::{self, Operands};

const SPOOL_LIMIT: u64 = 4 << 30;
const NOTICE_BYTES: u64 = 256;

pub(crate) fn run(cli: &Cli, a: &ViewArgs) -> Result<(), Failure> {
    let (mut settings, filter) = (reading_settings(&a.reading)?, filter_setting(&a.filter, &a.time)?);
    let (names, operands) = match operands::name_for_root_view(&a.paths) {
        Some(name) => (vec![name.clone()], Operands::default()),
        None => {
            let operands = operands::resolve(cli, &a.paths)?;
            (operands.service_names(), operands)
        }
    };
    let mut paths = Vec::new();
    let mut copying = None;
    for p in &operands.paths {
        paths.push(if p == "-" {
            let (path, copy) = spool(CopyMode::new(&a.reading))?;
            copying = Some(copy);
            path.to_string_lossy().into_owned()
        } else {
            location(cli, p)?
        });
    }
    settings.extend(source_settings(&names, &operands, paths));
    settings.extend([("filter", filter), ("view", a.view.clone())]);
    pane::open(cli, "logs", &settings, None, a.direction.as_deref())?;
    // Inside a session `open` returns immediately, but this process must keep copying standard input.
    if let Some(copying) = copying.filter(|_| session::current_session().is_some()) {
        let _panicked = copying.join();
    }
    Ok(())
}

/// Returns the settings of a pane that shows the operands' services and the `named` locations, under these names.
pub(super) fn source_settings(
    names: &[String],
    operands: &Operands,
    named: Vec<String>,
) -> [(&'static str, Option<String>); 3] {
    let rotated = operands.service_locations();
    let locations = [services::without_repeats(&rotated, &named), named].concat();
    [
        ("service", pane::list_setting(names, ", ")),
        ("path", pane::list_setting(&locations, "\n")),
        ("rotated", pane::list_setting(&rotated, "\n")),
    ]
}

/// Checks the flags for reading, and returns them as a pane's settings.
pub(super) fn reading_settings(reading: &ReadingArgs) -> Result<Vec<(&'static str, Option<String>)>, Failure> {
    crate::log_options(&qd_config::LogConfig::default(), |key| reading.get(key)).map_err(Failure::usage)?;
    let patterns = Vec::from_iter(reading.extractors()?.iter().map(|it| it.as_str().to_owned()));
    if patterns.iter().any(|pattern| pattern.contains('\n')) {
        return Err(Failure::usage(
            "invalid --extract: a log pane needs each pattern on one line",
        ));
    }
    let mut settings = vec![("extract", pane::list_setting(&patterns, "\n"))];
    settings.extend(qd_logs_view::SourceRule::KEYS.map(|key| (key, reading.get(key).map(str::to_owned))));
    Ok(settings)
}

/// Returns a path or URL in a form that does not depend on this process's directory and environment.
pub(super) fn location(cli: &Cli, text: &str) -> Result<String, Failure> {
    if !qd_logs_view::is_location(text) {
        return absolute(text);
    }
    if Location::has_scheme(text) {
        // A location with a password must not reach the session, which would save it.
        text.parse::<Location>().map_err(Failure::usage)?;
        let base = std::env::current_dir().context("cannot read the working directory")?;
        return Ok(Location::with_absolute_paths(text, &base));
    }
    let mut resolvers = cli.fronts.extensions::<LocationResolver>();
    let resolver = resolvers.find(|it| text.split_once("://").is_some_and(|(scheme, _)| scheme == it.scheme));
    resolver.map_or_else(|| Ok(text.to_owned()), |resolver| (resolver.resolve)(text))
}

/// Joins the filters and the time bounds into the pane's one filter.
pub(super) fn filter_setting(texts: &[String], time: &TimeArgs) -> Result<Option<String>, Failure> {
    let has_vrl = texts.iter().any(|text| text.trim_start().starts_with("vrl:"));
    if has_vrl && (texts.len() > 1 || time.is_set()) {
        return Err(Failure::usage(
            "a VRL condition cannot be combined with --filter, --since or --until here; add them in the pane with /",
        ));
    }
    let filters = FilterArgs {
        filter: texts.to_vec(),
        ..FilterArgs::default()
    };
    Ok(Some(filters.within(time)?.text()?).filter(|text| !text.is_empty()))
}

/// Returns an absolute path, because the session has its own working directory.
fn absolute(path: &str) -> Result<String, Failure> {
    let full = std::path::absolute(path).context(format_args!("{path}"))?;
    // The root view may open a path that is denied here.
    let is_denied = |error: std::io::Error| error.kind() == std::io::ErrorKind::PermissionDenied;
    if !full.try_exists().unwrap_or_else(is_denied) {
        return Err(Failure::failed(format!("cannot open {}: not found", full.display())));
    }
    if full.to_string_lossy().contains('\n') {
        return Err(Failure::usage(format!(
            "invalid path {:?}: a log pane treats a newline as a path separator",
            full.display().to_string()
        )));
    }
    Ok(full.to_string_lossy().into_owned())
}

/// Starts a thread that copies standard input to a private file.
fn spool(mode: CopyMode) -> Result<(PathBuf, JoinHandle<()>), Failure> {
    if std::io::stdin().is_terminal() {
        return Err(Failure::usage("cannot view standard input: it is a terminal"));
    }
    let path = session::sockets()
        .path()
        .join(format!("stdin-{}.log", std::process::id()));
    let file = OpenOptions::new().create_new(true).write(true).mode(0o600).open(&path);
    let file = file.context(format_args!("cannot create {}", path.display()))?;
    let input = rustix::io::dup(std::io::stdin()).context("cannot read standard input")?;
    // The client that attaches next needs the terminal as its standard input.
    if let Ok(tty) = OpenOptions::new().read(true).write(true).open("/dev/tty") {
        rustix::stdio::dup2_stdin(&tty).context("/dev/tty")?;
    }
    let copy = move || copy_input(File::from(input), file, mode);
    let copying = std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(copy)
        .context("cannot start a thread")?;
    Ok((path, copying))
}

/// How a pipe is copied. The pane reads the copy while it grows, so it cannot convert it.
#[derive(Clone, Copy)]
pub(super) enum CopyMode {
    /// Decompressed and decoded, with the records of an export unwrapped.
    Lines,
    Verbatim,
}

impl CopyMode {
    pub(super) fn new(reading: &ReadingArgs) -> CopyMode {
        if reading.get("format").or(reading.get("encoding")).is_some() {
            CopyMode::Verbatim
        } else {
            CopyMode::Lines
        }
    }
}

/// Copies until end of input. At the size limit or an error, it appends a line with the reason, which the pane shows.
pub(super) fn copy_input(from: File, mut to: File, mode: CopyMode) {
    copy_with_notice(from, &mut to, SPOOL_LIMIT, mode);
}

fn copy_with_notice(mut from: impl Read + Send + 'static, to: &mut File, limit: u64, mode: CopyMode) {
    let mut output = LimitedFile { file: to, limit };
    let result = match mode {
        CopyMode::Lines => qd_logs_view::copy_as_lines(Box::new(from), &mut output),
        CopyMode::Verbatim => io::copy(&mut from, &mut output).map(|_| None),
    };
    let notice = match result {
        Ok(None) => return,
        Ok(Some(damage)) => format!("qd: standard input: {damage}"),
        Err(error) => format!("qd: the rest of standard input was not read: {error}"),
    };
    if to.write_all(format!("\n{notice}\n").as_bytes()).is_err() {
        let _closed = writeln!(io::stderr(), "{notice}");
    }
}

/// A file that grows to at most `limit` bytes, and keeps space for a notice.
struct LimitedFile<'a> {
    file: &'a mut File,
    limit: u64,
}

impl Write for LimitedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let offset = self.file.stream_position()?;
        let kept = self.limit.saturating_sub(offset).min(bytes.len() as u64);
        if kept == 0 {
            return Err(io::Error::other(format!("the limit is {}", qd_core::Bytes(self.limit))));
        }
        // Reserves space for the notice, where the file system can.
        if let Err(full @ (Errno::NOSPC | Errno::DQUOT)) =
            fallocate(&*self.file, FallocateFlags::KEEP_SIZE, offset, kept + NOTICE_BYTES)
        {
            return Err(full.into());
        }
        self.file.write(&bytes[..kept as usize])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_input_beyond_the_limit_ends_with_a_notice() {
        let copy = |limit| {
            let mut file = tempfile::tempfile().unwrap();
            copy_with_notice(&b"one\ntwo\n"[..], &mut file, limit, CopyMode::Lines);
            file.rewind().unwrap();
            io::read_to_string(file).unwrap()
        };
        assert_eq!(copy(8), "one\ntwo\n");
        assert!(copy(6).starts_with("one\ntw\nqd: the rest of standard input was not read: the limit is 6"));
    }
}
