//! Editing text in the user's editor, which runs in a pane of its own.

use std::{path::PathBuf, time::SystemTime};

use qd_mux::{Action, OnExit, PaneSpec};

use crate::{Context, PaneEvent, View};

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
    dir: tempfile::TempDir,
    name: &'static str,
    before: Vec<u8>,
    written: Option<SystemTime>,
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
        let dir = crate::scratch::private_dir("quarterdeck-");
        let dir = dir.map_err(|e| format!("cannot create a file for the editor: {e}"))?;
        let file = dir.path().join(name);
        qd_os::private::write(&file, &text).map_err(|e| format!("{}: {e}", file.display()))?;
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
            before: text,
            written: None,
        };
        Ok((
            editor,
            PaneEvent::Do(Box::new(Action::NewPane { spec, direction: None })),
        ))
    }

    /// Returns the result once, after the editor has exited.
    pub fn poll(&mut self) -> Option<Result<Edited, String>> {
        let done: PathBuf = self.dir.path().join("done");
        let written = std::fs::metadata(done).ok()?.modified().ok();
        if self.written == written {
            return None;
        }
        self.written = written;
        let file = self.dir.path().join(self.name);
        let size = std::fs::metadata(&file).map(|m| m.len()).unwrap_or(u64::MAX);
        if size > MAX_EDITED_BYTES {
            return Some(Err(format!("{} is missing or larger than 4 MiB", file.display())));
        }
        let read = std::fs::read(&file).map_err(|e| format!("{}: {e}", file.display()));
        Some(read.map(|text| Edited {
            is_same: text == self.before,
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
