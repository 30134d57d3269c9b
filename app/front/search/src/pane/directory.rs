//! The directory that a pane searches, and the start page that offers others while the query is empty.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_kit::{Canvas, Line, indent, line, row_at};
use qd_os::text::escape_line;
use qd_pane::{Focus, Refused};
use qd_search_live::{Files, Source, engine::Command};
use qd_tty::{Key, KeyEvent, Rect};
use qd_ui::Role;

use super::{Context, SearchView, Snapshot, choice::usual_directories};

const LABEL_WIDTH: usize = 20;
const MAX_RECENT_SEARCHES: usize = 5;
const TIPS: &[(&str, &str)] = &[
    ("Enter", "goes to the matches; there it opens one in your editor"),
    ("Tab", "narrows the files: *.conf !old/**"),
    ("Alt-r", "reads the pattern as a regular expression"),
    ("Enter, then R", "replaces all matches after a preview; u undoes that"),
    ("Esc, then ?", "lists all keys"),
];

/// A directory on the start page. It may not exist, since a check could wait for a hung mount.
pub(super) struct Directory {
    label: &'static str,
    path: PathBuf,
}

/// Returns the directories of the start page, of which the first is `root`.
pub(super) fn directories(root: &Path, label: &'static str, shell_dir: Option<PathBuf>) -> Vec<Directory> {
    let mut all: Vec<Directory> = Vec::new();
    for (label, path) in std::iter::once((label, root.to_owned())).chain(usual_directories(shell_dir)) {
        if all.iter().all(|known| known.path != path) {
            all.push(Directory { label, path });
        }
    }
    all
}

pub(super) fn files_in(root: &Path) -> Arc<dyn Source> {
    Arc::new(Files::indexed(root).with_root_view())
}

fn labelled(label: &str, text: &str, roles: [Role; 2]) -> Line {
    vec![
        (format!("{label:<LABEL_WIDTH$}"), roles[0]),
        (escape_line(text), roles[1]),
    ]
}

impl SearchView {
    pub(super) fn shows_start_page(&self) -> bool {
        !self.is_picker && self.query.text.is_empty() && self.replacement.review.is_none()
    }

    /// Searches another directory with the same query. Fails if it does not exist or its mount hangs.
    pub(super) fn change_directory(&mut self, root: PathBuf) -> Result<(), Refused> {
        let path = root.clone();
        let open = move || match path.metadata() {
            // The search reports a denied path, and the root view may open it.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
            _ => Ok(files_in(&path)),
        };
        let files = qd_os::blocking::run(&root, open)
            .map_err(|error| Refused(format!("cannot search {}: {error}", root.display())))?;
        self.send(Command::Sources(vec![Arc::clone(&files)]))?;
        if self.directories.iter().all(|known| known.path != root) {
            self.directories.push(Directory {
                label: "entered",
                path: root.clone(),
            });
        }
        (self.root, self.changed_source) = (root, Some(files));
        Ok(())
    }

    /// Sends the directory again if the engine has restarted, which returns it to the first one.
    pub(super) fn restore_directory(&self, snapshot: &Snapshot) -> Result<(), Refused> {
        match (&self.changed_source, snapshot.sources.first()) {
            (Some(wanted), Some(searched)) if !Arc::ptr_eq(wanted, searched) => {
                self.send(Command::Sources(vec![Arc::clone(wanted)]))
            }
            _ => Ok(()),
        }
    }

    /// Moves to the next directory that can be searched, on an arrow key. Returns false for other keys.
    pub(super) fn start_page_key(&mut self, key: &KeyEvent, cx: &mut Context) -> bool {
        let mut paths = Vec::from_iter(self.directories.iter().map(|known| known.path.clone()));
        match key.key {
            Key::Down if key.mods.is_empty() => {}
            Key::Up if key.mods.is_empty() => paths.reverse(),
            _ => return false,
        }
        let current = paths.iter().position(|path| *path == self.root).unwrap_or(0);
        for path in paths.into_iter().skip(current + 1) {
            match self.change_directory(path) {
                Ok(()) => break,
                Err(error) => cx.error(error),
            }
        }
        true
    }

    /// Returns the directory that the start page has drawn on a row of the pane.
    pub(super) fn directory_at(&self, row: u16) -> Option<PathBuf> {
        let index = row.checked_sub(super::draw::QUERY_ROWS + 1)?;
        Some(self.directories.get(usize::from(index))?.path.clone())
    }

    pub(super) fn draw_start_page(&self, canvas: &mut Canvas<'_>, area: Rect) {
        let directory = |known: &Directory| {
            let role = if known.path == self.root {
                Role::TextInfo
            } else {
                Role::Text
            };
            labelled(known.label, &known.path.to_string_lossy(), [role, Role::TextDim])
        };
        let mut directories = Vec::from_iter(self.directories.iter().map(directory));
        directories.push(labelled("another\u{2026}", "Ctrl-o", [Role::Text, Role::HintKey]));
        let recent = self.recent.iter().rev().take(MAX_RECENT_SEARCHES);
        let tip = |(keys, text): &(&str, &str)| labelled(keys, text, [Role::HintKey, Role::Text]);
        let sections = [
            (
                "Type to search this directory; \u{2191} \u{2193} choose another",
                directories,
            ),
            (
                "Recent searches; Ctrl-p recalls them",
                Vec::from_iter(recent.map(|query| line(escape_line(&query.text), Role::Text))),
            ),
            ("Keys", Vec::from_iter(TIPS.iter().map(tip))),
        ];
        let mut row = 0;
        for (heading, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
            canvas.section_heading(row_at(area, row), heading);
            for (offset, text) in lines.iter().enumerate() {
                canvas.line(indent(row_at(area, row + 1 + offset), 2), text);
            }
            row += lines.len() + 2;
        }
        if let Some(index) = self.directories.iter().position(|known| known.path == self.root) {
            // The highlight would draw the eye from the caret.
            canvas.select(row_at(area, 1 + index), Focus::Unfocused);
        }
    }
}
