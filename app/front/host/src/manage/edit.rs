//! Opens a service's file in the user's editor, or through sudoedit, and goes on if the file has changed.

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    os::unix::{fs::MetadataExt, process::ExitStatusExt},
    path::Path,
};

use qd_command::{Failure, ResultExt, output};
use qd_repair::config_files::{Diff, FileContent, FileHistory, Lookup, Observation, RevertPlan};
use qd_repair::{Candidate, CommandLine, ManagedService, Mention, obvious_file, own_uid};
use rustix::{
    fs::{Access, access},
    termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr},
};

use super::{
    EditArgs, Next,
    apply::ChangedFile,
    dialog::{Dialog, ENTER, Tone, show},
    failure, find_mentions, readers, resolve,
    revert::{absolute, revert},
};
use crate::files::versions::Versions;

/// Each file of a page has a digit.
const PAGE_SIZE: usize = 9;
/// Leaves the alternate screen, shows the cursor, and turns off the reports of the mouse, the focus and pastes.
const RESET_MODES: &str = "\x1b[?1049l\x1b[?25h\x1b[?1000;1002;1004;1006;2004l\x1b[0m\n";

/// As much of a file as this user can see, to compare before and after an edit.
#[derive(Debug, PartialEq, Eq)]
enum FileState {
    /// A hash of its content.
    Readable(u64),
    /// The time of its last change, in seconds and nanoseconds.
    Listed(i64, i64),
    Hidden,
}

impl FileState {
    fn read(path: &str) -> Self {
        let content = fs::read(path).map(|bytes| {
            let mut hasher = DefaultHasher::new();
            bytes.hash(&mut hasher);
            Self::Readable(hasher.finish())
        });
        let listed = || fs::metadata(path).map(|metadata| Self::Listed(metadata.mtime(), metadata.mtime_nsec()));
        content.or_else(|_| listed()).unwrap_or(Self::Hidden)
    }
}

fn inode(path: &str) -> Option<u64> {
    fs::metadata(path).ok().map(|metadata| metadata.ino())
}

/// Returns the editor that sudoedit should run, with the line. sudo splits it at spaces, and appends a copy's path.
fn sudo_editor(editor: &str, line: Option<u64>) -> String {
    let takes_plus = qd_kit::editor_command(editor, "", 1, 1)
        .iter()
        .any(|word| word.starts_with('+'));
    match line.filter(|_| takes_plus) {
        Some(line) => format!("{editor} +{line}"),
        None => editor.to_owned(),
    }
}

/// Runs the editor, and returns its command and status.
fn run_editor(path: &str, line: Option<u64>) -> Result<(CommandLine, i32), Failure> {
    if own_uid() == 0 || access(path, Access::WRITE_OK).is_ok() {
        let words = qd_kit::editor_at(path, line.unwrap_or(1), 1);
        let (program, arguments) = words.split_first().ok_or_else(|| Failure::failed("no editor is set"))?;
        let command = CommandLine::new(program, &[]).with(arguments);
        let status = command.run().map_err(failure)?;
        return Ok((command, status));
    }
    // sudoedit refuses a link, such as one in nginx's sites-enabled.
    let target =
        fs::canonicalize(path).map_or_else(|_| path.to_owned(), |target| target.to_string_lossy().into_owned());
    let command = CommandLine::new("sudoedit", &[&target]);
    let variable = |name: &&str| std::env::var(name).ok().filter(|editor| !editor.trim().is_empty());
    let editor = ["SUDO_EDITOR", "VISUAL", "EDITOR"].iter().find_map(variable);
    show(Tone::Command, &command.to_string());
    let status = command
        .to_command()
        .env("SUDO_EDITOR", sudo_editor(editor.as_deref().unwrap_or("vi"), line))
        .status();
    let status = status.map_err(|error| failure(command.spawn_error(error)))?;
    Ok((
        command,
        status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)),
    ))
}

/// Runs the editor, and restores the terminal if that dies without doing so.
fn run_editor_and_restore(path: &str, line: Option<u64>) -> Result<(CommandLine, i32), Failure> {
    let before = tcgetattr(io::stdin());
    let (command, status) = run_editor(path, line)?;
    let is_raw = tcgetattr(io::stdin()).is_ok_and(|after| !after.local_modes.contains(LocalModes::ICANON));
    if let Some(before) = before.ok().filter(|_| status != 0 && is_raw) {
        let _hung_up = tcsetattr(io::stdin(), OptionalActions::Now, &before);
        output::print(RESET_MODES);
    }
    Ok((command, status))
}

/// Returns how an editor with this status ended, in words.
fn ending(status: i32) -> String {
    if status > 128 {
        format!("was killed by signal {}", status - 128)
    } else {
        format!("exited with status {status}")
    }
}

/// Returns the first line of a file's last change, if an earlier version is known.
fn changed_line(dialog: &Dialog<'_>, path: &str) -> Option<u64> {
    let versions = Versions::open(dialog.cli).ok()?;
    let history = FileHistory::read(path, &versions.history(path), Lookup::default());
    let (earlier, current) = (&history.earlier.first()?.version, history.version.as_ref().ok()?);
    let line = Diff::new(&earlier.bytes, &current.bytes, &versions.redactor).first_line?;
    Some(line as u64)
}

/// An edit that has changed a file, or may have.
struct Edit {
    file: ChangedFile,
    command: CommandLine,
    status: i32,
    is_certain: bool,
    /// The file before the edit, if it is of a kind that may be copied.
    before: Option<FileContent>,
    /// The reason why no copy of that outlasts this command.
    not_kept: Option<String>,
}

impl Edit {
    /// Keeps a copy of a file, and lets the user edit it. Returns nothing if it is unchanged.
    fn run(path: &str, line: Option<u64>, versions: &Versions) -> Result<Option<Self>, Failure> {
        if !io::IsTerminal::is_terminal(&io::stdin()) {
            return Err(Failure::usage(format!("cannot edit {path} without a terminal")));
        }
        let before = FileContent::read(path);
        let not_kept = match &before {
            Ok(file) => versions.keep(file, Observation::Unwatched).err().map(str::to_owned),
            Err(error) => Some(error.to_string()),
        };
        let _editing = versions.start_edit(path);
        let (state_before, inode_before) = (FileState::read(path), inode(path));
        let (command, status) = run_editor_and_restore(path, line)?;
        let is_certain = FileState::read(path) != state_before;
        if status != 0 && !is_certain {
            return Err(Failure::failed(format!(
                "cannot edit {path}: `{command}` {}",
                ending(status)
            )));
        }
        if let Ok(after) = FileContent::read(path) {
            let _only_in_a_session = versions.keep(&after, Observation::Watched);
        }
        let file = ChangedFile {
            path: path.to_owned(),
            is_replaced: inode(path) != inode_before,
        };
        Ok((is_certain || state_before == FileState::Hidden).then_some(Self {
            file,
            command,
            status,
            is_certain,
            before: before.ok(),
            not_kept,
        }))
    }

    fn record(&self, service: Option<&str>) {
        let path = &self.file.path;
        let (tone, sentence) = if self.status != 0 {
            let ending = ending(self.status);
            (
                Tone::Error,
                format!("the editor {ending} after changing {path}, which may be incomplete"),
            )
        } else if self.is_certain {
            (Tone::Heading, format!("edited {path}"))
        } else {
            (
                Tone::Heading,
                format!("opened {path} in an editor; qd cannot see whether it changed"),
            )
        };
        show(tone, &sentence);
        if let Some(reason) = &self.not_kept {
            show(Tone::Note, &format!("No copy from before the edit is kept: {reason}."));
        }
        let command = self.command.to_string();
        let status = self.status.to_string();
        let mut fields = vec![
            ("verb", "edit"),
            ("command", &command),
            ("status", &status),
            ("file", path),
        ];
        fields.extend(service.map(|name| ("service", name)));
        qd_command::service::record("change", &sentence, &fields);
    }

    /// Offers to undo the edit, or to go on with it if that `may_apply`. Returns whether to go on.
    fn offer_undo(
        &self,
        dialog: &Dialog<'_>,
        versions: &Versions,
        service: Option<&str>,
        may_apply: bool,
    ) -> Result<bool, Failure> {
        let plan = self
            .before
            .as_ref()
            .and_then(|before| RevertPlan::from_content(before).ok());
        let mut keys = Vec::from_iter(plan.is_some().then_some(("u", "undo the edit")));
        keys.extend(may_apply.then_some(("c", "continue with it")));
        if keys.is_empty() {
            return Ok(false);
        }
        keys.push(("Esc", "leave the file as it is"));
        match (dialog.choose(&keys), plan) {
            (Some('u'), Some(plan)) => revert(dialog, &self.file.path, &plan, versions, service).map(|_| false),
            (key, _) => Ok(may_apply && key == Some('c')),
        }
    }
}

/// Edits a file, and offers to apply it to the services that read it.
fn edit_and_apply(
    dialog: &Dialog<'_>,
    service: Option<&ManagedService>,
    path: &str,
    line: Option<u64>,
) -> Result<Next, Failure> {
    let versions = Versions::open(dialog.cli)?;
    let Some(edit) = Edit::run(path, line.or_else(|| changed_line(dialog, path)), &versions)? else {
        return Ok(Next::Exit);
    };
    // The editor opens at once, and the search follows.
    let found = readers::find(path, service);
    let owner = service.or(found.first().filter(|_| found.len() == 1));
    let name = owner.map(ManagedService::name);
    edit.record(name);
    if edit.status != 0 && !edit.offer_undo(dialog, &versions, name, true)? {
        return Err(Failure::failed(format!("the edit of {path} was not applied")));
    }
    let next = readers::offer(dialog, service, &found, &edit.file, None);
    if next.is_err() && edit.not_kept.is_some() {
        // The content from before is lost when this command exits.
        edit.offer_undo(dialog, &versions, name, false)?;
    }
    next
}

/// Lists the files, and returns the one that the user chooses.
fn choose<'a>(dialog: &Dialog<'_>, name: &str, files: &'a [Candidate]) -> Option<&'a Candidate> {
    show(
        Tone::Heading,
        &format!("The configuration of {name}, the likeliest file first:"),
    );
    for page in files.chunks(PAGE_SIZE).cycle() {
        for (index, candidate) in page.iter().enumerate() {
            let line = candidate.line.map(|line| format!(":{line}")).unwrap_or_default();
            let place = format!("{}{line}", candidate.file.path);
            show(
                Tone::Plain,
                format!("  {}  {place:<40} {}", index + 1, candidate.remark).trim_end(),
            );
        }
        let digits = format!("1-{}", page.len());
        let mut keys = match page {
            [_] => vec![("Enter", "edit it")],
            _ => vec![("Enter", "edit the first"), (&digits, "edit that one")],
        };
        keys.extend((files.len() > PAGE_SIZE).then_some(("Space", "more files")));
        keys.push(("Esc", "cancel"));
        match dialog.choose(&keys)? {
            ENTER => return page.first(),
            ' ' => {}
            key => return page.get((key.to_digit(10)? as usize).checked_sub(1)?),
        }
    }
    None
}

/// Returns a service's files, the likeliest first. One without a line in question gets that of its recent change.
fn located_files(dialog: &Dialog<'_>, service: &ManagedService, mentions: &[Mention]) -> Vec<Candidate> {
    let mut files = service.ranked_files(mentions, find_mentions);
    for candidate in files.iter_mut().filter(|candidate| candidate.line.is_none()) {
        let changed = candidate
            .has_changed
            .then(|| changed_line(dialog, &candidate.file.path));
        candidate.line = changed.flatten().or(candidate.section_line);
    }
    files
}

/// Edits the file that an error names, or else the one that the user chooses.
pub(super) fn edit_service(
    dialog: &Dialog<'_>,
    service: &ManagedService,
    mentions: &[Mention],
) -> Result<Next, Failure> {
    let files = located_files(dialog, service, mentions);
    let name = service.name();
    let needs_root = |path: &str| own_uid() == 0 || access(path, Access::WRITE_OK).is_err();
    let chosen = match obvious_file(&files, needs_root) {
        _ if files.is_empty() => {
            return Err(Failure::failed(format!(
                "no configuration file of {name} was found; name one with --file"
            )));
        }
        Some(obvious) => Some(obvious),
        None if !dialog.is_interactive() => {
            return Err(Failure::usage(format!("cannot edit {name} without a terminal")));
        }
        None => choose(dialog, name, &files),
    };
    match chosen {
        Some(candidate) => edit_and_apply(dialog, Some(service), &candidate.file.path, candidate.line),
        None => Ok(Next::Exit),
    }
}

pub(super) fn run(dialog: &Dialog<'_>, args: &EditArgs) -> Result<Next, Failure> {
    let file = args
        .file
        .as_deref()
        .map(absolute)
        .transpose()
        .context("invalid --file")?;
    if let Some(path) = file
        .as_deref()
        .filter(|path| matches!(Path::new(path).try_exists(), Ok(false)) || Path::new(path).is_dir())
    {
        return Err(Failure::failed(format!("cannot edit {path}: file not found")));
    }
    let mentions = Vec::from_iter(args.mentioned.iter().map(|text| Mention::parse(text)));
    let service = args.service.as_deref().map(|name| resolve(name, args.pane.started));
    match (service.transpose()?, file) {
        (Some(service), Some(path)) => {
            let known = located_files(dialog, &service, &mentions)
                .into_iter()
                .find(|known| known.file.is_named(&path));
            edit_and_apply(dialog, Some(&service), &path, known.and_then(|known| known.line))
        }
        (Some(service), None) => edit_service(dialog, &service, &mentions),
        (None, Some(path)) => edit_and_apply(dialog, None, &path, None),
        (None, None) => Err(Failure::usage("name a service, or a file with --file")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sudoedit_gets_the_line_only_in_a_form_that_the_editor_knows() {
        assert_eq!(sudo_editor("/usr/bin/vim", Some(14)), "/usr/bin/vim +14");
        assert_eq!(sudo_editor("nano", None), "nano");
        assert_eq!(sudo_editor("code --wait", Some(14)), "code --wait");
    }
}
