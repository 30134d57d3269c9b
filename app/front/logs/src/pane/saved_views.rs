//! Named view states, stored in one file in the state directory.

use std::{
    fs,
    path::{Path, PathBuf},
};

use qd_core::Severity;
use qd_logs_view::FilterKind;
use qd_os::atomic::{self, Fsync};
use qd_pane::{Refused, view::refused};
use serde_json::{Value, json};

use super::{
    Context, Fallible, LogView,
    panels::SAVED_VIEWS,
    view_state::{FieldColumn, LineLayout, Search, TimeDisplay, predicate},
};

const MAX_VIEWS: usize = 200;
/// The most columns, and the most filters, that are read from one view.
const MAX_LIST_ITEMS: usize = 64;
const MAX_NAME_BYTES: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SavedView {
    pub(super) name: String,
    filters: Vec<(FilterKind, String, bool)>,
    level: Option<Severity>,
    columns: Vec<String>,
    times: TimeDisplay,
    wrap: bool,
    raw: bool,
    /// The search as it was typed; may be empty.
    search: String,
}

impl SavedView {
    pub(super) fn summary(&self) -> String {
        let mut parts = Vec::new();
        for (kind, text, on) in &self.filters {
            let sign = if *kind == FilterKind::Out { "-" } else { "" };
            parts.push(format!("{sign}({text}){}", if *on { "" } else { " off" }));
        }
        parts.extend(self.level.map(|l| format!("level:>={l}")));
        if !self.search.is_empty() {
            parts.push(format!("find {}", self.search));
        }
        if !self.columns.is_empty() {
            parts.push(format!("columns {}", self.columns.join(" ")));
        }
        parts.extend(self.raw.then(|| "raw lines".to_owned()));
        if parts.is_empty() {
            "all lines".to_owned()
        } else {
            parts.join("  ")
        }
    }

    fn to_json(&self) -> Value {
        let filter = |(kind, text, on): &(FilterKind, String, bool)| json!({ "hide": *kind == FilterKind::Out, "text": text, "on": on });
        json!({
            "name": self.name,
            "filters": self.filters.iter().map(filter).collect::<Vec<_>>(),
            "level": self.level.map(|l| l.name()),
            "columns": self.columns,
            "times": match self.times {
                // Stored views have this name for the default.
                TimeDisplay::Auto => "hidden",
                TimeDisplay::Clock => "clock",
                TimeDisplay::Relative => "relative",
                TimeDisplay::Hidden => "none",
            },
            "wrap": self.wrap,
            "raw": self.raw,
            "search": self.search,
        })
    }

    fn from_json(value: &Value) -> Option<SavedView> {
        let text = |v: &Value, name: &str| v[name].as_str().map(str::to_owned);
        let list = |name: &str| value[name].as_array().into_iter().flatten().take(MAX_LIST_ITEMS);
        let filter = |v: &Value| {
            let is_hiding = v["hide"] == true;
            let kind = if is_hiding { FilterKind::Out } else { FilterKind::In };
            Some((kind, text(v, "text")?, v["on"] != false))
        };
        Some(SavedView {
            name: text(value, "name").filter(|n| !n.is_empty())?,
            filters: list("filters").filter_map(filter).collect(),
            level: text(value, "level").and_then(|l| l.parse().ok()),
            columns: list("columns").filter_map(|c| c.as_str().map(str::to_owned)).collect(),
            times: match text(value, "times").as_deref() {
                Some("clock") => TimeDisplay::Clock,
                Some("relative") => TimeDisplay::Relative,
                Some("none") => TimeDisplay::Hidden,
                _ => TimeDisplay::Auto,
            },
            wrap: value["wrap"] == true,
            raw: value["raw"] == true,
            search: text(value, "search").unwrap_or_default(),
        })
    }
}

fn file(state: &Path) -> PathBuf {
    state.join("log-views.json")
}

/// Returns the saved views, sorted by name.
fn load(state: &Path) -> Result<Vec<SavedView>, Refused> {
    let path = file(state);
    let with_path = |cause: &str| Refused(format!("{}: {cause}", path.display()));
    let file = path.clone();
    let text = match qd_os::blocking::run(state, move || fs::read_to_string(file)) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(e) => return Err(with_path(&e.to_string())),
    };
    let value: Value = serde_json::from_str(&text).map_err(|e| with_path(&e.to_string()))?;
    let list = value.get("views").and_then(Value::as_array);
    let list = list.ok_or_else(|| with_path("invalid file: the list `views` is missing"))?;
    let mut found: Vec<SavedView> = list.iter().take(MAX_VIEWS).filter_map(SavedView::from_json).collect();
    found.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

/// Replaces the file atomically.
fn store(state: &Path, views: &[SavedView]) -> Result<(), Refused> {
    let path = file(state);
    let value = json!({ "version": 1, "views": views.iter().map(SavedView::to_json).collect::<Vec<_>>() });
    let text = format!("{value:#}\n");
    write_state_file(&path, text.into_bytes()).map_err(|e| Refused(format!("{}: {e}", path.display())))
}

/// Replaces a file in the state directory atomically, and creates that directory if needed.
pub(super) fn write_state_file(path: &Path, bytes: Vec<u8>) -> std::io::Result<()> {
    let file = path.to_owned();
    qd_kit::files::write_with_timeout(path, move || {
        file.parent().map_or(Ok(()), qd_os::private::create_dir_all)?;
        atomic::write(&file, atomic::unique_path(&file), &bytes, Fsync::File)
    })
}

impl LogView {
    /// Saves the view state under a name, replacing a view with the same name.
    pub(super) fn save_view(&mut self, name: &str, cx: &mut Context) -> Fallible {
        if name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
            let message = format!("invalid name: expected at most {MAX_NAME_BYTES} bytes and no control characters");
            return Err(message.into());
        }
        let mut views = load(&self.state_dir)?;
        views.retain(|view| view.name != name);
        if views.len() >= MAX_VIEWS {
            return Err(format!("cannot save more than {MAX_VIEWS} views; D in their list deletes one").into());
        }
        let snapshot = self.snapshot();
        let filters = snapshot.filters.iter().map(|it| (it.kind, it.text.clone(), it.enabled));
        views.push(SavedView {
            name: name.to_owned(),
            filters: filters.collect(),
            level: snapshot.level,
            columns: self.layout.columns.iter().map(|column| column.name.clone()).collect(),
            times: self.layout.times,
            wrap: self.layout.is_wrapped,
            raw: self.layout.is_raw,
            search: self
                .search
                .as_ref()
                .map(|search| search.text.clone())
                .unwrap_or_default(),
        });
        store(&self.state_dir, &views)?;
        cx.info(format!("saved as {name}; qd logs view --view {name} opens it"));
        Ok(())
    }

    pub(super) fn apply_saved_view(&mut self, name: &str, cx: &mut Context) -> Fallible {
        let views = load(&self.state_dir)?;
        let Some(saved) = views.iter().find(|view| view.name == name) else {
            return Err(
                match Vec::from_iter(views.iter().map(|view| &*view.name)).join(", ").as_str() {
                    "" => format!("view {name} not found: no views are saved").into(),
                    names => format!("view {name} not found: expected {names}").into(),
                },
            );
        };
        // Everything is compiled first, so that an invalid view changes nothing.
        let invalid = |error: Refused| format!("invalid view {name}: {error}");
        let predicates = saved.filters.iter().map(|(_, text, _)| predicate(text));
        let predicates = predicates.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        let search = (!saved.search.is_empty())
            .then(|| Search::parse(&saved.search))
            .transpose();
        let search = search.map_err(|error| invalid(refused(error)))?;
        self.change(|view| -> Fallible {
            view.logs.restore_filters(&Default::default());
            for ((kind, text, is_enabled), predicate) in saved.filters.iter().zip(predicates) {
                view.logs.add_filter(*kind, text, predicate, *is_enabled)?;
            }
            view.logs.set_level(saved.level);
            view.set_search(search);
            let columns = saved.columns.iter().cloned();
            view.layout = LineLayout {
                columns: columns.map(|name| FieldColumn { name, width: 0 }).collect(),
                selected_column: 0,
                times: saved.times,
                is_wrapped: saved.wrap,
                is_raw: saved.raw,
            };
            Ok(())
        })?;
        cx.info(format!("applied the view {name}; u undoes it"));
        Ok(())
    }

    pub(super) fn delete_saved_view(&mut self, name: &str) -> Fallible {
        let mut views = load(&self.state_dir)?;
        views.retain(|view| view.name != name);
        store(&self.state_dir, &views)?;
        self.panels.saved_views = views;
        Ok(())
    }

    pub(super) fn list_saved_views(&mut self, cx: &mut Context) -> Fallible {
        self.panels.saved_views = load(&self.state_dir)?;
        cx.show_tab(SAVED_VIEWS);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_are_read_as_they_were_written() {
        let dir = tempfile::tempdir().unwrap();
        assert!(load(dir.path()).unwrap().is_empty());
        let view = |name: &str| SavedView {
            name: name.to_owned(),
            filters: vec![
                (FilterKind::In, "a \"b\"".to_owned(), true),
                (FilterKind::Out, "vrl: .x > 1".to_owned(), false),
            ],
            level: Some(Severity::Warn),
            columns: vec!["status".to_owned()],
            times: TimeDisplay::Relative,
            wrap: true,
            raw: true,
            search: "/x+/".to_owned(),
        };
        store(dir.path(), &[view("z"), view("a")]).unwrap();
        assert_eq!(load(dir.path()).unwrap(), [view("a"), view("z")]);
        assert!(view("a").summary().contains("-(vrl: .x > 1) off"));
        // A file of another shape is rejected.
        fs::write(file(dir.path()), "[1]").unwrap();
        assert!(load(dir.path()).unwrap_err().0.contains("log-views.json"));
        // Invalid parts of a view are skipped.
        fs::write(
            file(dir.path()),
            r#"{"views":[{"name":7},{"name":"x","filters":[{"text":1}],"level":"zz"}]}"#,
        )
        .unwrap();
        let odd = load(dir.path()).unwrap();
        assert_eq!((odd.len(), odd[0].filters.len(), odd[0].level), (1, 0, None));
    }
}
