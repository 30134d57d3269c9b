//! Bookmarks, tags and comments, which are stored on disk.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use qd_logs_view::{Mark, Marks, Pos, Row};

use super::{Context, Fallible, LogView, NO_LINE, actions::Direction, jobs::Jump};

const NOT_IN_FILE: &str = "only lines of files can have bookmarks, tags and comments";

#[derive(Default)]
pub(super) struct MarkStore {
    pub(super) all: Marks,
    /// Whether the last save succeeded, once it has finished.
    is_saved: Option<Arc<OnceLock<bool>>>,
    save_error: Arc<Mutex<Option<String>>>,
}

impl MarkStore {
    /// Returns the error of the last save, once.
    pub(super) fn take_error(&self) -> Fallible {
        let error = self.save_error.lock().take();
        error.map_or(Ok(()), |error| Err(format!("cannot save the marks: {error}").into()))
    }
}

impl LogView {
    pub(super) fn load_marks(&mut self, cx: &mut Context) {
        super::show_error(self.reload_marks(), cx);
    }

    /// Reads the file, which other panes use too, after the last save. If that failed, the unsaved marks are kept.
    fn reload_marks(&mut self) -> Fallible {
        let (dir, is_saved) = (self.state_dir.clone(), self.marks.is_saved.clone());
        let load = move || {
            let has_unsaved_marks = is_saved.is_some_and(|is_saved| !is_saved.wait());
            Ok((!has_unsaved_marks).then(|| Marks::load(&dir)))
        };
        let loaded = qd_os::blocking::run(&self.state_dir, load)
            .map_err(|error| format!("cannot read the marks in {}: {error}", self.state_dir.display()))?;
        if let Some(marks) = loaded {
            self.marks.all = marks?;
        }
        Ok(())
    }

    pub(super) fn mark_of(&self, row: &Row) -> Option<&Mark> {
        self.marks.all.iter().next()?;
        self.marks.all.get(self.logs.mark_key(row.pos).ok().flatten()?)
    }

    /// Returns the marked lines or the selected one. Fails if the first cannot have a mark.
    pub(super) fn markable_rows(&self) -> Fallible<Vec<Row>> {
        let rows = self.target_rows();
        self.logs
            .mark_key(rows.first().ok_or(NO_LINE)?.pos)?
            .ok_or(NOT_IN_FILE)?;
        Ok(rows)
    }

    /// Changes the marks of these lines and saves them in the background.
    fn edit_marks(&mut self, rows: &[Row], change: impl Fn(&mut Mark)) -> Fallible {
        let key = |row: &Row| Ok(self.logs.mark_key(row.pos)?.ok_or(NOT_IN_FILE)?);
        let keys = rows.iter().map(key).collect::<Fallible<Vec<_>>>()?;
        self.reload_marks()?;
        for (key, row) in keys.into_iter().zip(rows) {
            if !self.marks.all.edit(key, &row.text(), &change) {
                return Err("too many marks".into());
            }
        }
        self.invalidate();
        let marks = self.marks.all.clone();
        let (save_error, wake) = (Arc::clone(&self.marks.save_error), Arc::clone(&self.wake));
        let is_saved = Arc::new(OnceLock::new());
        let outcome = Arc::clone(&is_saved);
        let save = move || {
            let result = marks.save();
            outcome.get_or_init(|| result.is_ok());
            if let Err(error) = result {
                *save_error.lock() = Some(error.to_string());
                wake();
            }
        };
        std::thread::Builder::new().name("logs-marks".to_owned()).spawn(save)?;
        self.marks.is_saved = Some(is_saved);
        Ok(())
    }

    /// Toggles the bookmark of the first target line, and gives the others the same state.
    pub(super) fn toggle_bookmark(&mut self, cx: &mut Context) -> Fallible {
        let rows = self.markable_rows()?;
        let first_mark = rows.first().and_then(|row| self.mark_of(row));
        let is_set = !first_mark.is_some_and(|mark| mark.bookmark);
        self.edit_marks(&rows, |mark| mark.bookmark = is_set)?;
        cx.info(if is_set {
            "bookmarked; ' goes to the next one"
        } else {
            "bookmark removed"
        });
        Ok(())
    }

    pub(super) fn set_comment(&mut self, rows: &[Row], text: &str, cx: &mut Context) -> Fallible {
        self.edit_marks(rows, |mark| mark.comment = Some(text.to_owned()))?;
        cx.info(if text.is_empty() {
            "comment removed"
        } else {
            "comment saved"
        });
        Ok(())
    }

    pub(super) fn set_tags(&mut self, rows: &[Row], text: &str, cx: &mut Context) -> Fallible {
        let tags = text.split([' ', ',']).filter(|tag| !tag.is_empty());
        let tags = Vec::from_iter(tags.map(|tag| tag.trim_start_matches('#').to_owned()));
        self.edit_marks(rows, |mark| mark.tags.clone_from(&tags))?;
        cx.info(if tags.is_empty() {
            "tags removed".to_owned()
        } else {
            format!("tags: {}", tags.join(" "))
        });
        Ok(())
    }

    /// Goes to the next or previous mark, wrapping around at the end.
    pub(super) fn jump_to_mark(&mut self, from: Pos, jump: Jump, cx: &mut Context) -> Fallible {
        let is_forward = jump.direction == Direction::Forward;
        if let Some(pos) = self.logs.next_mark(&self.marks.all, from, is_forward)? {
            self.visit(pos);
            return Ok(());
        }
        let marks = self.marks.all.iter();
        let all = Vec::from_iter(marks.filter_map(|(key, _)| self.logs.marked(key).ok()?));
        let end = if is_forward { self.logs.start() } else { self.logs.end() };
        let first = match end? {
            Some(end) if !all.contains(&end) => self.logs.next_mark(&self.marks.all, end, is_forward)?,
            end => end,
        };
        let pos = first
            .or(all.first().copied())
            .ok_or("no bookmarks in these logs; m sets one")?;
        self.visit(pos);
        cx.info(jump.wrap_message(pos == from));
        Ok(())
    }
}
