//! Editing text in the user's editor, which runs in a pane of its own.

use std::{
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::SystemTime,
};

use qd_mux::{Action, OnExit, PaneSpec};
use qd_os::blocking::BlockingCall;

use crate::{Context, PaneEvent, View, scratch::ScratchDir};

/// The largest file that is read back.
const MAX_EDITED_BYTES: u64 = 4 << 20;

/// Returns a path that an editor cannot take for an option or a command.
#[must_use]
pub fn file_argument(path: &str) -> String {
    let prefix = if path.starts_with(['-', '+', '!']) { "./" } else { "" };
    format!("{prefix}{path}")
}

/// Returns the command that opens a file at a line and column, in the syntax of the given editor.
#[must_use]
pub fn editor_command(editor: &str, path: &str, line: u64, column: u64) -> Vec<String> {
    let mut argv: Vec<String> = editor.split_whitespace().map(str::to_owned).collect();
    let name = argv
        .first()
        .and_then(|p| p.rsplit('/').next())
        .unwrap_or_default()
        .to_owned();
    let path = &file_argument(path);
    match name.as_str() {
        "vi" | "vim" | "nvim" | "view" | "gvim" => {
            argv.push(format!("+call cursor({line},{column})"));
            argv.push(path.to_owned());
        }
        "hx" | "helix" | "subl" | "zed" => argv.push(format!("{path}:{line}:{column}")),
        "code" | "codium" => {
            argv.push("--goto".to_owned());
            argv.push(format!("{path}:{line}:{column}"));
        }
        "nano" | "micro" => {
            argv.push(format!("+{line},{column}"));
            argv.push(path.to_owned());
        }
        "emacs" | "emacsclient" | "kak" => {
            argv.push(format!("+{line}:{column}"));
            argv.push(path.to_owned());
        }
        _ => {
            argv.push(format!("+{line}"));
            argv.push(path.to_owned());
        }
    }
    argv
}

/// Returns the command that opens a file in the user's editor. Lines and columns start at 1.
#[must_use]
pub fn editor_at(path: &str, line: u64, column: u64) -> Vec<String> {
    let editor = ["VISUAL", "EDITOR"]
        .iter()
        .find_map(|v| std::env::var(v).ok().filter(|e| !e.trim().is_empty()))
        .unwrap_or_else(|| "vi".to_owned());
    editor_command(&editor, path, line, column)
}

/// A private file that is open in an editor. Dropping this deletes the file.
#[derive(Debug)]
pub struct ExternalEditor {
    dir: ScratchDir,
    name: &'static str,
    before: Arc<[u8]>,
    /// The time of the last exit that was reported.
    exited_at: Option<SystemTime>,
    /// The running check for a later exit. The mutex only keeps the editor `Sync`.
    check: Mutex<Option<BlockingCall<Option<EditorExit>>>>,
}

#[derive(Debug, Clone)]
struct EditorExit {
    at: SystemTime,
    text: Result<Vec<u8>, String>,
}

/// Reads the edited file if the editor has exited since the exit at `known`.
fn read_exit(dir: &Path, name: &str, known: Option<SystemTime>) -> Option<EditorExit> {
    let at = std::fs::metadata(dir.join("done")).ok()?.modified().ok()?;
    if known == Some(at) {
        return None;
    }
    let file = dir.join(name);
    let text = if std::fs::metadata(&file).is_ok_and(|info| info.len() <= MAX_EDITED_BYTES) {
        std::fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))
    } else {
        Err(format!("{} is missing or larger than 4 MiB", file.display()))
    };
    Some(EditorExit { at, text })
}

/// The result of an edit.
#[derive(Debug)]
pub struct Edited {
    /// The saved text.
    pub text: Vec<u8>,
    /// Whether the text is unchanged.
    pub is_same: bool,
}

impl ExternalEditor {
    /// Writes text to a file with this name. Returns the event that opens the editor. Fails when the file cannot be
    /// written.
    pub fn open(name: &'static str, text: Vec<u8>) -> Result<(ExternalEditor, PaneEvent), String> {
        Self::open_with(name, text, PaneSpec::default())
    }

    /// Like [`ExternalEditor::open`], in a pane with the arguments of `base`.
    fn open_with(name: &'static str, text: Vec<u8>, base: PaneSpec) -> Result<(ExternalEditor, PaneEvent), String> {
        let dir = crate::scratch::scratch_dir("quarterdeck-");
        let dir = dir.map_err(|e| format!("cannot create a file for the editor: {e}"))?;
        let file = dir.path().join(name);
        let before: Arc<[u8]> = text.into();
        let (path, text) = (file.clone(), Arc::clone(&before));
        qd_os::blocking::run(&file, move || qd_os::private::write(&path, &text[..]))
            .map_err(|error| format!("{}: {error}", file.display()))?;
        let mut argv = vec![
            "/bin/sh".to_owned(),
            "-c".to_owned(),
            "flag=$1; shift; \"$@\"; : >\"$flag\"".to_owned(),
            "sh".to_owned(),
            dir.path().join("done").display().to_string(),
        ];
        argv.extend(editor_at(&file.display().to_string(), 1, 1));
        let spec = PaneSpec {
            name: Some(name.to_owned()),
            on_exit: OnExit::Close,
            command: Some(argv),
            ..base
        };
        let editor = ExternalEditor {
            dir,
            name,
            before,
            exited_at: None,
            check: Mutex::default(),
        };
        Ok((
            editor,
            PaneEvent::Do(Box::new(Action::NewPane { spec, direction: None })),
        ))
    }

    /// Returns the result once, after the editor has exited. It never waits, so it must be called repeatedly.
    pub fn poll(&mut self) -> Option<Result<Edited, String>> {
        let check = self.check.get_mut().unwrap_or_else(PoisonError::into_inner);
        let exit = match check.as_ref() {
            Some(check) => check.try_take()?,
            None => None,
        };
        let Some(exit) = exit else {
            let (dir, name, known) = (self.dir.path().to_owned(), self.name, self.exited_at);
            // Without a thread, the next call tries again.
            *check = BlockingCall::start(move || read_exit(&dir, name, known), drop).ok();
            return None;
        };
        *check = None;
        self.exited_at = Some(exit.at);
        Some(exit.text.map(|text| Edited {
            is_same: *text == *self.before,
            text,
        }))
    }
}

impl<V: View> Context<V> {
    /// Like [`Context::edit`], in a pane that is left out of the recording and of saved scrollback.
    pub fn edit_secret(&mut self, name: &'static str, text: Vec<u8>, action: V::Action) -> Result<(), String> {
        let base = PaneSpec {
            args: [(PaneSpec::RECORD.to_owned(), "false".to_owned())].into(),
            ..PaneSpec::default()
        };
        let (editor, event) = ExternalEditor::open_with(name, text, base)?;
        self.editor = Some((editor, action));
        self.events.push(event);
        self.info("opened in the editor; save and quit to continue");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_edited_file_is_private() {
        let (editor, _) = ExternalEditor::open("value", b"text".to_vec()).unwrap();
        let mode = |name| editor.dir.path().join(name).metadata().unwrap().mode() & 0o777;
        assert_eq!((mode("."), mode("value")), (0o700, 0o600));
    }

    #[test]
    fn the_saved_text_arrives_after_the_editor_exits() {
        let (mut editor, _) = ExternalEditor::open("value", b"old".to_vec()).unwrap();
        std::fs::write(editor.dir.path().join("value"), "new").unwrap();
        assert!(editor.poll().is_none());
        std::fs::write(editor.dir.path().join("done"), "").unwrap();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        let edited = loop {
            if let Some(edited) = editor.poll() {
                break edited.unwrap();
            }
            assert!(std::time::Instant::now() < deadline, "the exit was not noticed");
            std::thread::yield_now();
        };
        assert_eq!((&edited.text[..], edited.is_same), (&b"new"[..], false));
    }

    #[test]
    fn each_editor_gets_the_position_in_its_own_syntax() {
        let c = |e: &str| editor_command(e, "/a b", 7, 3).join("|");
        assert_eq!(c("vim -p"), "vim|-p|+call cursor(7,3)|/a b");
        assert_eq!(c("/usr/bin/hx"), "/usr/bin/hx|/a b:7:3");
        assert_eq!(c("nano"), "nano|+7,3|/a b");
        assert_eq!(c("emacsclient -t"), "emacsclient|-t|+7:3|/a b");
        assert_eq!(c("code -w"), "code|-w|--goto|/a b:7:3");
        assert_eq!(c("ed"), "ed|+7|/a b");
    }

    #[test]
    fn a_file_name_is_never_an_option_or_a_command() {
        assert_eq!(editor_command("ed", "+!date", 1, 1), ["ed", "+1", "./+!date"]);
        assert_eq!(editor_command("hx", "-c.rs", 1, 1), ["hx", "./-c.rs:1:1"]);
    }
}
