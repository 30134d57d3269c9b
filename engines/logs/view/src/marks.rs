//! Bookmarks, tags and comments on lines, keyed by file identity and offset and stored in one JSON file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use qd_logs_entry::{Error, Result};
use qd_logs_source::FileId;
use qd_os::atomic::{self, Fsync};
use serde_json::{Value, json};

use crate::block::BLOCK_SHIFT;
use crate::row::Pos;
use crate::sanitize::clip;
use crate::source::Kind;
use crate::view::View;

/// The maximum number of marks.
pub const MAX_MARKS: usize = 100_000;
const MAX_COMMENT_BYTES: usize = 4096;
/// The maximum number of tags per line.
const MAX_TAGS: usize = 32;

/// The identity of a line: its file and byte offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MarkKey {
    /// The device of the file.
    pub device: u64,
    /// The inode of the file.
    pub inode: u64,
    /// The byte offset of the line.
    pub offset: u64,
}

/// The annotations of a line.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Mark {
    /// Whether the line is bookmarked.
    pub bookmark: bool,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// A comment.
    pub comment: Option<String>,
    /// The start of the line when it was marked, used to detect that the file has changed.
    pub line: String,
}

impl Mark {
    fn is_empty(&self) -> bool {
        !self.bookmark && self.tags.is_empty() && self.comment.is_none()
    }
}

/// All marks of a state directory.
#[derive(Debug, Clone, Default)]
pub struct Marks {
    path: PathBuf,
    map: BTreeMap<MarkKey, Mark>,
}

impl Marks {
    /// Loads the marks of a state directory. A missing file yields no marks.
    pub fn load(state: &Path) -> Result<Marks> {
        let path = state.join("log-marks.json");
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Marks {
                    path,
                    map: BTreeMap::new(),
                });
            }
            Err(error) => return Err(Error::Io { path, error }),
        };
        let bad = |reason: &str| Error::BadState {
            path: path.clone(),
            reason: reason.to_owned(),
        };
        let value: Value = serde_json::from_str(&text).map_err(|error| bad(&error.to_string()))?;
        let list = value
            .get("marks")
            .and_then(Value::as_array)
            .ok_or_else(|| bad("missing `marks` array"))?;
        let mut map = BTreeMap::new();
        for item in list.iter().take(MAX_MARKS) {
            let number = |name: &str| {
                item.get(name)
                    .and_then(Value::as_u64)
                    .ok_or_else(|| bad(&format!("a mark's `{name}` is missing or not a number")))
            };
            let text = |name: &str| item.get(name).and_then(Value::as_str).map(str::to_owned);
            let key = MarkKey {
                device: number("device")?,
                inode: number("inode")?,
                offset: number("offset")?,
            };
            let tags = item.get("tags").and_then(Value::as_array).into_iter().flatten();
            let mark = Mark {
                bookmark: item.get("bookmark").and_then(Value::as_bool).unwrap_or(false),
                tags: tags.filter_map(|tag| tag.as_str().map(str::to_owned)).collect(),
                comment: text("comment"),
                line: text("line").unwrap_or_default(),
            };
            map.insert(key, mark);
        }
        Ok(Marks { path, map })
    }

    /// Saves the marks atomically: writes and syncs a temporary file, then renames it.
    pub fn save(&self) -> Result<()> {
        let item = |(key, mark): (&MarkKey, &Mark)| {
            json!({
                "device": key.device, "inode": key.inode, "offset": key.offset, "bookmark": mark.bookmark,
                "tags": mark.tags, "comment": mark.comment, "line": mark.line,
            })
        };
        let value = json!({ "version": 1, "marks": self.map.iter().map(item).collect::<Vec<_>>() });
        let write_error = |error| Error::Write {
            path: self.path.clone(),
            error,
        };
        let directory = self.path.parent().unwrap_or(Path::new("."));
        qd_os::private::create_dir_all(directory).map_err(write_error)?;
        let (temporary, text) = (atomic::unique_path(&self.path), value.to_string());
        atomic::write(&self.path, temporary, text.as_bytes(), Fsync::FileAndDirectory).map_err(write_error)
    }

    /// Returns a line's mark.
    pub fn get(&self, key: MarkKey) -> Option<&Mark> {
        self.map.get(&key)
    }

    /// Iterates over all marks.
    pub fn iter(&self) -> impl Iterator<Item = (MarkKey, &Mark)> {
        self.map.iter().map(|(key, mark)| (*key, mark))
    }

    /// Edits a line's mark, removing it if it ends up empty. Returns false if [`MAX_MARKS`] is reached.
    pub fn edit(&mut self, key: MarkKey, line: &str, change: impl FnOnce(&mut Mark)) -> bool {
        if !self.map.contains_key(&key) && self.map.len() >= MAX_MARKS {
            return false;
        }
        let mut mark = self.map.remove(&key).unwrap_or_else(|| Mark {
            line: clip(line, 200).to_owned(),
            ..Mark::default()
        });
        change(&mut mark);
        mark.tags.sort();
        mark.tags.dedup();
        mark.tags.truncate(MAX_TAGS);
        mark.comment = mark
            .comment
            .filter(|c| !c.is_empty())
            .map(|c| clip(&c, MAX_COMMENT_BYTES).to_owned());
        if !mark.is_empty() {
            self.map.insert(key, mark);
        }
        true
    }
}

impl View {
    /// Returns a line's mark key, or `None` for live sources and streams, which have no persistent file.
    pub fn mark_key(&self, pos: Pos) -> Result<Option<MarkKey>> {
        let source = self.shared().sources.get(pos.source)?;
        let FileId { device, inode } = source.identity();
        if inode == 0 || matches!(source.kind, Kind::Live(_)) {
            return Ok(None);
        }
        let index = source.index();
        let lines = self.shared().lines(&source, &index, pos.block)?;
        Ok(lines.list.get(pos.line as usize).map(|line| MarkKey {
            device,
            inode,
            offset: lines.holes.file_offset(lines.store_range(line).start),
        }))
    }

    /// Returns the position of a mark, if its file is open and a line starts at its offset.
    pub fn marked(&self, key: MarkKey) -> Result<Option<Pos>> {
        let own = FileId {
            device: key.device,
            inode: key.inode,
        };
        let shared = self.shared();
        let Some(source) = shared.sources.all().iter().find(|s| s.identity() == own).cloned() else {
            return Ok(None);
        };
        let index = source.index();
        let offset = source.holes().store_offset(key.offset);
        let block = offset >> BLOCK_SHIFT;
        if block >= index.blocks {
            return Ok(None);
        }
        let lines = self.shared().lines(&source, &index, block)?;
        let found = lines
            .list
            .iter()
            .position(|line| lines.store_range(line).start == offset);
        Ok(found.map(|line| Pos {
            source: source.id,
            generation: index.generation,
            block,
            line: line as u32,
        }))
    }

    /// Returns the nearest marked line after or before a position, ordered by time and then position.
    pub fn next_mark(&self, marks: &Marks, from: Pos, forward: bool) -> Result<Option<Pos>> {
        let place = |pos: Pos| -> Result<_> { Ok((self.time_of(pos)?, pos.source, pos.block, pos.line)) };
        let here = place(from)?;
        let mut best = None;
        for (key, _) in marks.iter() {
            let Some(pos) = self.marked(key)? else { continue };
            let there = place(pos)?;
            let beyond = if forward { there > here } else { there < here };
            let nearer = best
                .as_ref()
                .is_none_or(|(other, _)| if forward { there < *other } else { there > *other });
            if beyond && nearer {
                best = Some((there, pos));
            }
        }
        Ok(best.map(|(_, pos)| pos))
    }
}
