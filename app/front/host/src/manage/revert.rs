//! `qd manage revert`: shows how a file differs from an earlier version, asks, and writes that version back.

use std::{
    io::{self, BufReader, Read, Seek},
    path::PathBuf,
};

use qd_command::{Failure, ResultExt};
use qd_os::text::shell_quote;
use qd_repair::config_files::{
    Diff, Doubt, FileContent, LastChange, Observation, Replacement, RevertError, RevertPlan, RevertRequest,
    configuration_paths,
};
use qd_repair::{CommandLine, ManagedService};
use qd_ui::Role;

use super::{
    Next, PaneArgs,
    apply::ChangedFile,
    dialog::{Dialog, Tone, show},
    failure, readers, resolve,
};
use crate::files::{
    diff_lines, diff_size,
    versions::{Storage, Versions},
};

/// Both versions of the largest file as JSON, in which a byte takes up to four.
const MAX_REPLACEMENT_BYTES: u64 = 2 << 20;
/// The rows that follow the diff, if the operation and the command each wrap once.
const QUESTION_ROWS: u16 = 7;

#[derive(clap::Args)]
pub(crate) struct RevertArgs {
    /// Unit, container, Compose service, supervised program, :PORT or pid:N to test and restart afterwards
    #[arg(required_unless_present = "file")]
    service: Option<String>,
    /// File to revert (default: the service's most recently changed or removed file)
    #[arg(long, value_name = "PATH")]
    file: Option<String>,
    /// Return to the Nth version before the current one (default: undo the last change)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    back: Option<u8>,
    /// Return to the content of this backup, however old it is
    #[arg(long, value_name = "PATH", requires = "file", conflicts_with = "back")]
    from: Option<String>,
    /// Revert even if the last change is a revert of the last five minutes
    #[arg(long)]
    undo_revert: bool,
    /// Write the file without asking, and do not restart or reload the service
    #[arg(short, long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) pane: PaneArgs,
}

#[derive(clap::Args)]
pub(crate) struct WriteBackArgs {
    /// File to write, if it is still in the state that standard input describes
    path: PathBuf,
}

impl RevertArgs {
    fn to_request(&self) -> Result<RevertRequest, Failure> {
        let read_backup = |path: &str| {
            let path = absolute(path).context("invalid --from")?;
            FileContent::read(&path).map_err(|error| Failure::failed(format!("cannot read {path}: {error}")))
        };
        Ok(RevertRequest {
            back: self.back.map(usize::from),
            backup: self.from.as_deref().map(read_backup).transpose()?,
            undoes_revert: self.undo_revert,
            now: qd_kit::now().at,
        })
    }
}

pub(super) fn absolute(path: &str) -> io::Result<String> {
    Ok(std::path::absolute(path)?.to_string_lossy().into_owned())
}

fn last_change(service: &ManagedService, versions: &Versions) -> Result<LastChange, Failure> {
    let paths = configuration_paths(&service.service, &service.machine.sample);
    let stored = versions.read(Some(&service.service.entity.name), paths.clone());
    let last = LastChange::find(&paths, &stored.listed, &stored.histories);
    let last = last.map_err(|error| refusal(service.name(), error))?;
    match last.added_at {
        Some(time) => Err(refusal(&last.path, RevertError::Added(time))),
        None => Ok(last),
    }
}

/// Returns what a user of `--yes` can do about a doubt.
fn advice(doubt: &Doubt, path: &str) -> String {
    match doubt {
        Doubt::RecentRevert(_) => "To do that, pass --undo-revert".to_owned(),
        Doubt::BeingWritten => "Wait for the writer, or stop it".to_owned(),
        Doubt::OldBackup { path: backup, .. } => {
            format!(
                "To write it, pass --file {} --from {}",
                shell_quote(path),
                shell_quote(backup)
            )
        }
        Doubt::MissingVersion(_) => "To see the difference and decide, leave out --yes".to_owned(),
        Doubt::Unwatched(_) => "To return to that version, pass --back 1".to_owned(),
        Doubt::Partial(_) => "Pass --back 1 for that version, or --back 2 for the one before".to_owned(),
    }
}

fn refusal(subject: &str, reason: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot revert {subject}: {reason}"))
}

/// Shows a diff with as much context as leaves it on the screen above the question and this many warnings.
fn show_diff(diff: &Diff, warnings: usize) {
    let rows = rustix::termios::tcgetwinsize(io::stdout()).map_or(u16::MAX, |size| size.ws_row);
    for line in diff_lines(
        diff,
        usize::from(rows.saturating_sub(QUESTION_ROWS)).saturating_sub(2 * warnings),
    ) {
        let tone = line.iter().find_map(|(_, role)| match role {
            Role::DiffAdded => Some(Tone::Added),
            Role::DiffRemoved => Some(Tone::Removed),
            _ => None,
        });
        let text = String::from_iter(line.into_iter().map(|(text, _)| text));
        show(tone.unwrap_or(Tone::Plain), &text);
    }
}

/// Returns the command that writes a file as root, if this user may not.
fn root_command(replacement: &Replacement) -> Option<CommandLine> {
    let arguments = ["manage", "write-back", "--", replacement.path().to_str()?];
    (replacement.needs_root()).then(|| CommandLine::with_rights(true, &qd_pane::executable(), &arguments))
}

/// Runs the root command. It checks the file after the password has been typed, which may take any time.
fn write_as_root(command: &CommandLine, replacement: &Replacement) -> io::Result<std::process::ExitStatus> {
    let mut input = qd_os::descriptors::memory_file(&serde_json::to_vec(replacement)?)?;
    input.rewind()?;
    command.to_command().stdin(input).status()
}

/// Runs `qd manage write-back`, the part of a revert that may need root.
pub(super) fn write_back(args: &WriteBackArgs) -> Result<Next, Failure> {
    let input = BufReader::new(io::stdin().take(MAX_REPLACEMENT_BYTES));
    let invalid = |_| Failure::usage("invalid input: this command is a part of `qd manage revert`");
    let replacement: Replacement = serde_json::from_reader(input).map_err(invalid)?;
    let written = replacement.apply(&args.path);
    written.map_err(|error| refusal(&args.path.to_string_lossy(), error))?;
    Ok(Next::Exit)
}

/// Shows what a plan writes, and where.
fn show_plan(plan: &RevertPlan, versions: &Versions) {
    let current = plan.current.as_ref().map_or(&[][..], |file| &file.bytes);
    let diff = Diff::new(current, &plan.earlier.version.bytes, &versions.redactor);
    show_diff(&diff, plan.doubts.len());
    let (earlier, size, target) = (&plan.earlier, diff_size(&diff), plan.replacement.path().display());
    let heading = match (&plan.current, plan.replacement.link_destination()) {
        (Some(_), _) => format!("To return to {earlier}, qd writes this change ({size}) to {target}"),
        (None, Some(link)) => format!("To undo its removal, qd links {target} to {} again", link.display()),
        (None, None) => format!("To undo its removal, qd restores {target} ({size}), with its owner and mode"),
    };
    show(Tone::Heading, &heading);
}

/// Stores the content that a revert replaces, and shows whether that can be undone.
fn keep_current(file: &FileContent, versions: &Versions) {
    match versions.keep(file, Observation::Unwatched) {
        Ok(Storage::Disk) => show(Tone::Plain, "The owner and the mode stay. Reverting again undoes this."),
        Ok(Storage::Memory) => show(
            Tone::Warning,
            "This can be undone only while this session runs: its copy is not on the disk.",
        ),
        Err(reason) => show(
            Tone::Warning,
            &format!("This cannot be undone: the current content is not kept, because {reason}."),
        ),
    }
}

/// Shows the change, asks, and writes the file. Returns false if the user declines.
pub(super) fn revert(
    dialog: &Dialog<'_>,
    path: &str,
    plan: &RevertPlan,
    versions: &Versions,
    service: Option<&str>,
) -> Result<bool, Failure> {
    if let Some(doubt) = plan.doubts.first().filter(|_| dialog.is_confirmed) {
        return Err(refusal(path, format!("{doubt}. {}", advice(doubt, path))));
    }
    show_plan(plan, versions);
    let replacement = &plan.replacement;
    let root_command = root_command(replacement);
    if let Some(command) = &root_command {
        show(Tone::Command, &command.to_string());
    }
    if let Some(file) = &plan.current {
        keep_current(file, versions);
    }
    let name = path.rsplit('/').next().unwrap_or(path);
    for doubt in &plan.doubts {
        show(Tone::Warning, &format!("{name}: {doubt}."));
    }
    let is_undo = plan.doubts.iter().any(|doubt| matches!(doubt, Doubt::RecentRevert(_)));
    let action = if is_undo { "undo the revert of" } else { "revert" };
    if !dialog.confirm(&format!("{action} {name}"))? {
        return Ok(false);
    }
    let command = if let Some(command) = root_command {
        let status = write_as_root(&command, replacement).map_err(|error| failure(command.spawn_error(error)))?;
        if !status.success() {
            return Err(refusal(path, format!("the command failed ({status})")));
        }
        command.to_string()
    } else {
        let written = replacement.apply(replacement.path());
        written.map_err(|error| refusal(path, error))?;
        format!("qd manage revert --file {}", shell_quote(path))
    };
    let written = FileContent::read(path).map_err(|error| refusal(path, format!("after the write: {error}")))?;
    if written.bytes != plan.earlier.version.bytes {
        return Err(refusal(path, "it was written, but something has changed it again"));
    }
    let _only_in_a_session = versions.keep(&written, Observation::Reverted);
    let sentence = format!("reverted {path} to {}", plan.earlier);
    show(Tone::Success, &sentence);
    let mut fields = vec![
        ("verb", "revert"),
        ("command", &command),
        ("status", "0"),
        ("file", path),
    ];
    fields.extend(service.map(|name| ("service", name)));
    qd_command::service::record("change", &sentence, &fields);
    Ok(true)
}

pub(super) fn run(dialog: &Dialog<'_>, args: &RevertArgs) -> Result<Next, Failure> {
    let versions = Versions::open(dialog.cli)?;
    let path = args
        .file
        .as_deref()
        .map(absolute)
        .transpose()
        .context("invalid --file")?;
    let service = args.service.as_deref().map(|name| resolve(name, args.pane.started));
    // A file that is named can be repaired although its program has died, and nothing knows how to start that.
    let (path, simultaneous, service) = match (path, service) {
        (Some(path), service) => (path, Vec::new(), service.and_then(Result::ok)),
        (None, Some(service)) => {
            let service = service?;
            let last = last_change(&service, &versions)?;
            (last.path, last.simultaneous, Some(service))
        }
        (None, None) => return Err(Failure::usage("name a service, or a file with --file")),
    };
    let plan = RevertPlan::new(&path, &versions.history(&path), &args.to_request()?);
    let plan = plan.map_err(|error| refusal(&path, error))?;
    let name = service.as_ref().map(ManagedService::name).or(args.service.as_deref());
    if !revert(dialog, &path, &plan, &versions, name)? {
        return Ok(Next::Exit);
    }
    if let Some(other) = simultaneous.last() {
        let more = (simultaneous.len() > 1).then(|| format!(" and {} more", simultaneous.len() - 1));
        let others = format!("{other}{}", more.unwrap_or_default());
        show(
            Tone::Warning,
            &format!("Changed at the same time, and not reverted: {others}. Name a file with --file to revert it."),
        );
    }
    let file = ChangedFile {
        path,
        is_replaced: plan.current.is_none(),
    };
    let others = readers::find(&file.path, service.as_ref());
    readers::offer(dialog, service.as_ref(), &others, &file, Some(plan.undone_since))
}
