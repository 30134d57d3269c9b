//! Resolves the paths in a task's output, and converts its columns to characters.

use std::{
    collections::HashMap,
    ffi::OsStr,
    path::{Path, PathBuf},
    sync::Arc,
};

use unicode_width::UnicodeWidthChar;

use crate::Diagnostic;

/// Columns in larger files stay as the compiler printed them.
const MAX_SOURCE_BYTES: u64 = 10 << 20;
const MAX_CACHED_FILES: usize = 16;
const DEPENDENCY_DIRECTORIES: [&str; 4] = ["site-packages", "dist-packages", "vendor", "node_modules"];
const GCC_TAB_WIDTH: usize = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) enum ColumnUnit {
    Chars,
    Bytes,
    Utf16,
    /// Display cells, with tabs expanded.
    Cells,
}

impl ColumnUnit {
    /// Distinguishes gcc 11 and later, which count cells, from clang and older gcc, which count bytes. All print the
    /// same prefix, but only a count of cells is the position of the caret in the excerpt that follows.
    pub(crate) fn from_caret(excerpt: &str, source: &str, column: Option<u32>, is_gcc: bool) -> Self {
        let mut lines = excerpt
            .lines()
            .map(|line| line.split_once("| ").map_or(line, |(_, text)| text));
        let (quoted, marks) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
        let caret = marks.find('^').filter(|_| marks.chars().all(|c| " ~^".contains(c)));
        // Older gcc prints a tab as one blank.
        let is_unexpanded = source.contains('\t') && quoted.trim_end().len() == source.trim_end().len();
        let is_at_column = |caret| Some(caret as u32 + 1) == column && !(is_unexpanded && source.is_ascii());
        if caret.map_or(is_gcc, is_at_column) {
            Self::Cells
        } else {
            Self::Bytes
        }
    }

    fn to_chars(self, line: &str, column: u32) -> u32 {
        let mut offset = 0;
        let before = line.chars().take_while(|c| {
            offset += match self {
                Self::Bytes => c.len_utf8(),
                // Only a count of bytes includes the byte order mark.
                _ if *c == '\u{feff}' => 0,
                Self::Chars => 1,
                Self::Utf16 => c.len_utf16(),
                Self::Cells if *c == '\t' => GCC_TAB_WIDTH - offset % GCC_TAB_WIDTH,
                Self::Cells => c.width().unwrap_or(1),
            };
            offset < column as usize
        });
        before.filter(|c| *c != '\u{feff}').count() as u32 + 1
    }
}

/// The source files of one task.
pub(crate) struct Sources<'a> {
    root: &'a Path,
    /// The task's directory, followed by those that `make` has entered.
    directories: Vec<PathBuf>,
    files: HashMap<String, (Arc<Path>, Vec<String>)>,
}

impl<'a> Sources<'a> {
    pub(crate) fn new(root: &'a Path, directory: &Path) -> Self {
        Self {
            root,
            directories: vec![root.join(directory)],
            files: HashMap::new(),
        }
    }

    /// Follows the changes of directory that `make` and `ninja` announce.
    pub(crate) fn follow_make(&mut self, line: &str) {
        if let Some((_, name)) = line.split_once(": Entering directory ") {
            let entered = self.directories[0].join(name.trim_matches(['\'', '`']));
            self.directories.push(entered);
            self.files.clear();
        } else if line.contains(": Leaving directory ") && self.directories.len() > 1 {
            self.directories.pop();
            self.files.clear();
        }
    }

    /// Sets a finding's path and converts its column. `unit` receives the source line.
    pub(crate) fn locate(&mut self, found: &mut Diagnostic, name: &str, unit: &dyn Fn(&str) -> ColumnUnit) {
        if !self.files.contains_key(name) {
            if self.files.len() == MAX_CACHED_FILES {
                self.files.clear();
            }
            let path = self.resolve(name);
            let lines = read_lines(&path).unwrap_or_default();
            self.files.insert(name.to_owned(), (path.into(), lines));
        }
        let Some((path, lines)) = self.files.get(name) else {
            return;
        };
        found.path = Some(Arc::clone(path));
        if let Some(range) = found.range.as_mut().filter(|_| found.cell.is_none())
            && let Some(line) = lines.get(range.line as usize - 1)
        {
            range.column = range.column.map(|column| unit(line).to_chars(line, column));
        }
    }

    /// Returns whether a file exists in the project, outside the directories of its dependencies.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        let path = self.resolve(name);
        let is_dependency = |part: &OsStr| DEPENDENCY_DIRECTORIES.iter().any(|name| part == *name);
        let relative = path.strip_prefix(self.root);
        relative.is_ok_and(|relative| !relative.iter().any(is_dependency)) && path.is_file()
    }

    /// Tries each directory up to the root, since cargo prints paths relative to its workspace. Links and `..` are
    /// resolved, so that a header has one name in all tasks.
    fn resolve(&self, name: &str) -> PathBuf {
        let current = self.directories.last().map_or(self.root, PathBuf::as_path);
        let parents = self.directories[0]
            .ancestors()
            .take_while(|parent| parent.starts_with(self.root));
        let mut candidates = [current].into_iter().chain(parents).chain([self.root]);
        let Some(path) = candidates.find_map(|directory| directory.join(name).canonicalize().ok()) else {
            return current.join(name).components().collect();
        };
        let relative = (self.root.canonicalize().ok()).and_then(|root| path.strip_prefix(root).ok());
        relative.map_or_else(|| path.clone(), |relative| self.root.join(relative))
    }
}

/// Reads a regular file. Each byte of invalid UTF-8 becomes one character of one byte.
fn read_lines(path: &Path) -> Option<Vec<String>> {
    (path.metadata().ok()).filter(|file| file.is_file() && file.len() <= MAX_SOURCE_BYTES)?;
    let mut text = String::new();
    for chunk in std::fs::read(path).ok()?.utf8_chunks() {
        text.extend([chunk.valid(), &"?".repeat(chunk.invalid().len())]);
    }
    Some(text.lines().map(str::to_owned).collect())
}
