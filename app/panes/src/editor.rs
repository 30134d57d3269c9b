//! Something of a pane in the person's editor: it is written to a file of their own, the editor is opened in a pane beside,
//! and the pane looks whether it has ended.

use std::{path::PathBuf, time::SystemTime};

use qd_mux::{Action, OnExit, PaneSpec};

use crate::PaneEvent;

/// Bytes that are taken from an editor at most.
const EDITED: u64 = 4 << 20;

/// Returns a path that an editor cannot take for an option or a command.
pub(crate) fn file_argument(path: &str) -> String {
    let prefix = if path.starts_with(['-', '+', '!']) { "./" } else { "" };
    format!("{prefix}{path}")
}

/// A text that is in an editor. The file goes with this.
#[derive(Debug)]
pub(crate) struct Editor {
    dir: tempfile::TempDir,
    name: &'static str,
    before: Vec<u8>,
    written: Option<SystemTime>,
}

/// What came out of an editor.
#[derive(Debug)]
pub(crate) struct Edited {
    pub(crate) text: Vec<u8>,
    /// Whether it is what went in.
    pub(crate) is_same: bool,
}

impl Editor {
    /// Writes a text to a file of this name; the event opens it.
    ///
    /// # Errors
    /// When the file cannot be written, in a sentence.
    pub(crate) fn open(name: &'static str, text: Vec<u8>) -> Result<(Editor, PaneEvent), String> {
        let made = crate::scratch::private_dir("quarterdeck-");
        let dir = made.map_err(|e| format!("no file for the editor: {e}"))?;
        let file = dir.path().join(name);
        qd_os::private::write(&file, &text).map_err(|e| format!("{}: {e}", file.display()))?;
        let mut argv = vec![
            "/bin/sh".to_owned(),
            "-c".to_owned(),
            "flag=$1; shift; \"$@\"; : >\"$flag\"".to_owned(),
            "sh".to_owned(),
            dir.path().join("done").display().to_string(),
        ];
        argv.extend(crate::search::editor_at(&file.display().to_string(), 1, 1));
        let spec = PaneSpec {
            on_exit: OnExit::Close,
            ..PaneSpec::command(argv)
        };
        let editor = Editor {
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

    /// The text, when the editor has ended since the last look.
    pub(crate) fn ended(&mut self) -> Option<Result<Edited, String>> {
        let done: PathBuf = self.dir.path().join("done");
        let written = std::fs::metadata(done).ok()?.modified().ok();
        if self.written == written {
            return None;
        }
        self.written = written;
        let file = self.dir.path().join(self.name);
        let size = std::fs::metadata(&file).map(|m| m.len()).unwrap_or(u64::MAX);
        if size > EDITED {
            return Some(Err(format!("{} is missing or larger than 4 MiB", file.display())));
        }
        let read = std::fs::read(&file).map_err(|e| format!("{}: {e}", file.display()));
        Some(read.map(|text| Edited {
            is_same: text == self.before,
            text,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_edited_file_is_private() {
        let (editor, _) = Editor::open("value", b"text".to_vec()).unwrap();
        let mode = |name| editor.dir.path().join(name).metadata().unwrap().mode() & 0o777;
        assert_eq!((mode("."), mode("value")), (0o700, 0o600));
    }
}
