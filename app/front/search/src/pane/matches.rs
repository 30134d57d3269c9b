//! Passes matches on: to an editor, another pane, a shell or the clipboard.

use std::{path::PathBuf, sync::Arc};

use qd_mux::{OnExit, PaneId, PaneSpec};
use qd_pane::{
    PaneEvent, editor_at,
    view::{new_pane, pane_spec},
};
use qd_search_live::{
    Kind, Position,
    paging::{Row, text_of},
    shell_quote,
};

use super::{Context, SearchView, Snapshot, source};

const MAX_OPENED: usize = 8;

#[derive(Clone)]
pub(super) struct Match {
    source: u16,
    /// The source's name for the file or other text.
    name: Vec<u8>,
    title: String,
    path: Option<PathBuf>,
    line: u64,
    /// Starts at 1.
    column: u64,
    /// `None` if its file system did not respond.
    text: Option<String>,
}

#[derive(Clone, Copy)]
pub(super) enum MatchPart {
    Path,
    Text,
    /// `path:line:column`.
    Location,
    LocationAndText,
}

impl Match {
    /// Loads the match at a position. A heading stands for its first match.
    pub(super) fn load(snapshot: &Snapshot, position: Position) -> Option<Self> {
        let group = snapshot.results.group(position.group)?;
        let source = source(snapshot, group.source)?;
        let entry = snapshot
            .results
            .entries(group.id, position.line.unwrap_or(0), 1)
            .pop()?;
        let mut rows = snapshot.page.iter().flat_map(|page| &page.rows);
        let listed = rows.find_map(|row| match row {
            Row::Line { place, text, .. } if *place == position => Some(text.clone()),
            _ => None,
        });
        let (title, path) = (source.title(&group.name), source.path(&group.name));
        let read_text = || {
            let (source, name) = (Arc::clone(source), group.name.clone());
            let read = move || {
                Ok(source
                    .again(&name)
                    .map(|text| text_of(&*text, entry))
                    .unwrap_or_default())
            };
            qd_os::blocking::run(path.clone().unwrap_or_else(|| title.clone().into()), read).ok()
        };
        let text = listed.or_else(read_text);
        Some(Self {
            source: group.source,
            title,
            path,
            line: entry.line,
            column: entry.column + 1,
            text,
            name: group.name,
        })
    }

    fn part(&self, part: MatchPart) -> Result<String, &'static str> {
        let path = || {
            self.path
                .as_ref()
                .map_or_else(|| self.title.clone(), |path| path.display().to_string())
        };
        let location = || format!("{}:{}:{}", path(), self.line, self.column);
        let text = || {
            self.text
                .clone()
                .ok_or("cannot read the line: its file system does not respond")
        };
        Ok(match part {
            MatchPart::Path => path(),
            MatchPart::Text => text()?,
            MatchPart::Location => location(),
            MatchPart::LocationAndText => format!("{}: {}", location(), text()?),
        })
    }

    /// Decodes a name from [`qd_pane::part_id`].
    fn pane_and_part(&self) -> Option<(PaneId, u32)> {
        let (pane, rest) = self.name.split_first_chunk()?;
        let part = u32::from_be_bytes(*rest.first_chunk()?);
        Some((PaneId(u32::from_be_bytes(*pane)), part))
    }
}

impl SearchView {
    /// Opens files in an editor, and other matches in their pane.
    pub(super) fn open_matches(&mut self, cx: &mut Context) -> Result<(), &'static str> {
        let snapshot = self.snapshot();
        for found in self.list.targets(&snapshot)?.iter().take(MAX_OPENED) {
            match self.open_event(&snapshot, found) {
                Ok(event) => cx.emit(event),
                Err(error) => cx.error(error),
            }
        }
        self.add_to_history();
        self.list.marked.clear();
        self.wants_to_close = true;
        Ok(())
    }

    fn open_event(&self, snapshot: &Snapshot, found: &Match) -> Result<PaneEvent, &'static str> {
        const NO_LOCATION: &str = "cannot open the match: it has no location";
        let source = source(snapshot, found.source).ok_or(NO_LOCATION)?;
        let line = || source.number(&found.name, found.line);
        Ok(match source.kind() {
            Kind::Files => {
                let path = found.path.as_ref().ok_or(NO_LOCATION)?.to_str();
                let path = path.ok_or("cannot open the file: its name is not valid UTF-8")?;
                // An editor would be denied.
                if qd_root::files::was_opened_as_root(path.as_ref()) {
                    return Ok(new_pane(pane_spec(
                        "logs",
                        &[("path", path), ("line", &found.line.to_string())],
                    )));
                }
                new_pane(PaneSpec {
                    on_exit: OnExit::Close,
                    cwd: self.root.to_str().map(str::to_owned),
                    ..PaneSpec::command(editor_at(path, found.line, found.column))
                })
            }
            Kind::Scrollback | Kind::Logs | Kind::Bodies | Kind::Keys => {
                let (pane, part) = found.pane_and_part().ok_or(NO_LOCATION)?;
                PaneEvent::Go {
                    pane,
                    part,
                    line: line(),
                }
            }
            // A recording numbers its lines by their timestamps.
            Kind::Recorded => PaneEvent::Recorded {
                session: String::from_utf8_lossy(&found.name).into_owned(),
                at: qd_core::Timestamp(line().cast_signed()),
            },
            Kind::History => PaneEvent::ToShell(found.part(MatchPart::Text)?.trim().to_owned()),
        })
    }

    /// Types a part of each match at a shell's prompt, without Enter.
    pub(super) fn send_to_shell(&mut self, part: MatchPart, cx: &mut Context) -> Result<(), &'static str> {
        let word = |found: &Match| match part {
            MatchPart::Path => found.part(part).map(|path| shell_quote(&path)),
            _ => found.part(part).map(|text| text.trim().to_owned()),
        };
        let targets = self.list.targets(&self.snapshot())?;
        let mut words = targets.iter().map(word).collect::<Result<Vec<_>, _>>()?;
        words.retain(|word| !word.is_empty());
        words.dedup();
        if words.is_empty() {
            return Err("the line is empty");
        }
        cx.emit(PaneEvent::ToShell(words.join(" ").replace(char::is_control, "")));
        self.wants_to_close = true;
        Ok(())
    }

    pub(super) fn copy(&self, part: MatchPart, cx: &mut Context) -> Result<(), &'static str> {
        let targets = self.list.targets(&self.snapshot())?;
        let mut lines = targets
            .iter()
            .map(|found| found.part(part))
            .collect::<Result<Vec<_>, _>>()?;
        lines.dedup();
        if lines.iter().any(|line| !line.is_empty()) {
            cx.emit(PaneEvent::Copied(lines.join("\n")));
        }
        Ok(())
    }

    pub(super) fn open_shell(&mut self, cx: &mut Context) -> Result<(), &'static str> {
        let found = self.list.selected_match(&self.snapshot())?;
        let dir = found.path.as_ref().and_then(|path| path.parent()).unwrap_or(&self.root);
        cx.emit(new_pane(PaneSpec {
            cwd: Some(dir.display().to_string()),
            ..PaneSpec::default()
        }));
        self.wants_to_close = true;
        Ok(())
    }
}
