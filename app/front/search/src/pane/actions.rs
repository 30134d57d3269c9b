//! The actions of a search pane.

use std::collections::BTreeSet;

use qd_kit::{ActionSpec, Confirm, Prompt, format, guard::Access};
use qd_pane::{PaneEvent, Refused};
use qd_search_live::{Field, Query, engine::Command};

use super::{Context, LOG_TAB, RESULTS_TAB, SAVED_TAB, SearchView, matches::MatchPart};

const MAX_CONTEXT_LINES: u8 = 9;

#[derive(Clone)]
pub(super) enum SearchAction {
    OpenOrFold,
    Open,
    Edit(Field),
    ChangeQuery(fn(&mut Query)),
    ChangeDirectory,
    Clear,
    History {
        is_back: bool,
    },
    SearchAgain,
    NextFile {
        is_forward: bool,
    },
    Fold,
    FoldAll,
    SetContext(u8),
    Preview,
    Mark,
    MarkRange,
    Copy(MatchPart),
    CopyCommand,
    ToShell(MatchPart),
    NewShell,
    Replace,
    ToggleChange,
    ConfirmReplace,
    /// Applies the reviewed replacement without these changes.
    Apply(BTreeSet<(u32, u32)>),
    Undo,
    Save,
    Show(usize),
    Load(Query),
    ConfirmDelete(String),
    Delete(String),
}

impl SearchAction {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::OpenOrFold
            | Self::Open
            | Self::Edit(_)
            | Self::ChangeQuery(_)
            | Self::ChangeDirectory
            | Self::Clear
            | Self::History { .. }
            | Self::SearchAgain
            | Self::NextFile { .. }
            | Self::Fold
            | Self::FoldAll
            | Self::SetContext(_)
            | Self::Preview
            | Self::Mark
            | Self::MarkRange
            | Self::Copy(_)
            | Self::CopyCommand
            | Self::Show(_)
            | Self::Load(_) => Access::Read,
            Self::ToShell(_)
            | Self::NewShell
            | Self::Replace
            | Self::ToggleChange
            | Self::ConfirmReplace
            | Self::Apply(_)
            | Self::Undo
            | Self::Save
            | Self::ConfirmDelete(_)
            | Self::Delete(_) => Access::Change,
        }
    }
}

impl SearchView {
    pub(super) fn action_list(&self, cx: &Context) -> Vec<ActionSpec<SearchAction>> {
        use MatchPart::{Location, LocationAndText, Path, Text};
        use SearchAction as A;

        let (is_reviewing, is_panel_open) = (self.replacement.review.is_some(), cx.tab() != RESULTS_TAB);
        let idle = |keys, label, action| {
            ActionSpec::new(keys, label, action).require(!is_reviewing, "a replacement is being reviewed")
        };
        let list = |keys, label, action| idle(keys, label, action).require(!is_panel_open, "a panel is open");
        let selected = |keys, label, action| {
            list(keys, label, action).require(self.list.selected.is_some(), "no match is selected")
        };
        let query =
            |keys, label, action| list(keys, label, action).require(!self.query.text.is_empty(), "the query is empty");
        let review = |keys, label, action| {
            ActionSpec::new(keys, label, action).require(is_reviewing, "no replacement is being reviewed")
        };
        let saved = cx.selected().and_then(Option::as_ref);
        let on_saved = |keys, label, action| {
            ActionSpec::new(keys, label, action).require(saved.is_some(), "no saved search is selected")
        };
        let (name, saved_query) = saved
            .map(|saved| (saved.name.clone(), saved.query.clone()))
            .unwrap_or_default();
        let context = self.list.context;
        let set_context = |keys, label, lines| list(keys, label, A::SetContext(lines));
        let change = |keys, label, change: fn(&mut Query)| idle(keys, label, A::ChangeQuery(change));
        vec![
            selected("Enter", "open the match, or fold the file", A::OpenOrFold)
                .hint("open")
                .keys_only(),
            selected("o, e", "open the match in an editor or its pane", A::Open),
            list("/, i, Tab", "edit the query", A::Edit(Field::Text)).hint("query"),
            selected("Space", "mark the line", A::Mark).hint("mark"),
            selected("y y", "copy the location and the line", A::Copy(LocationAndText))
                .hint("copy")
                .short("all"),
            selected("y p", "copy the path", A::Copy(Path)).short("path"),
            selected("y n", "copy path:line:column", A::Copy(Location)).short("location"),
            selected("y l", "copy the line", A::Copy(Text)).short("line"),
            list("y r", "copy the rg command", A::CopyCommand).short("rg command"),
            list("R", "replace the matches\u{2026}", A::Replace)
                .hint("replace")
                .require(
                    self.list.marked.is_empty(),
                    "it replaces unmarked matches too; Esc clears the marks",
                )
                .require(self.snapshot().results.totals().lines > 0, "there are no matches"),
            list("u", "undo the last replacement", A::Undo),
            list("Ctrl-p, [", "recall the previous search", A::History { is_back: true }),
            list("Ctrl-n, ]", "recall the next search", A::History { is_back: false }),
            list("p", "show or hide the preview", A::Preview),
            set_context("C", "show or hide context lines", if context == 0 { 2 } else { 0 }),
            set_context(">", "show more context lines", context + 1).keys_only(),
            set_context("<", "show fewer context lines", context.saturating_sub(1)).keys_only(),
            selected("n", "go to the next file", A::NextFile { is_forward: true }).keys_only(),
            selected("N", "go to the previous file", A::NextFile { is_forward: false }).keys_only(),
            selected("x", "fold or unfold the file", A::Fold),
            selected("X", "fold or unfold all files", A::FoldAll),
            selected("V", "mark from the previous mark to here", A::MarkRange),
            selected("s p", "type the path into a shell", A::ToShell(Path)).short("path"),
            selected("s t", "type the line into a shell", A::ToShell(Text)).short("line"),
            selected("s s", "open a shell in the file's directory", A::NewShell).short("new shell"),
            change("Alt-r", "toggle regular expressions", |query| query.regex ^= true),
            change("Alt-w", "toggle whole words", |query| query.word ^= true),
            change("Alt-c", "cycle case sensitivity", |query| {
                query.case = query.case.next()
            }),
            change("Alt-h", "toggle hidden files", |query| query.hidden ^= true),
            idle("Alt-g", "choose files by glob (*.rs !doc/**)", A::Edit(Field::Globs)),
            idle("Alt-t", "choose files by type (rust !js)", A::Edit(Field::Types)),
            list("Ctrl-o", "search another directory\u{2026}", A::ChangeDirectory)
                .require(!self.is_picker, "this search covers the whole session"),
            list("\\", "clear the query", A::Clear),
            list("r", "search again", A::SearchAgain),
            idle("l", "show skipped files and index use", A::Show(LOG_TAB)),
            query("m", "save the search\u{2026}", A::Save),
            idle("'", "list the saved searches", A::Show(SAVED_TAB)),
            on_saved("Enter", "run the saved search", A::Load(saved_query)).hint("search"),
            on_saved("D", "delete the saved search", A::ConfirmDelete(name)).hint("delete"),
            ActionSpec::new("q", "close the panel", A::Show(RESULTS_TAB))
                .require(is_panel_open, "no panel is open")
                .keys_only(),
            review("Enter", "apply the replacement", A::ConfirmReplace),
            review("Space", "include or exclude the change", A::ToggleChange),
        ]
    }

    pub(super) fn run(&mut self, action: SearchAction, cx: &mut Context) -> Result<(), Refused> {
        let snapshot = self.snapshot();
        match action {
            SearchAction::OpenOrFold
                if self.list.marked.is_empty() && self.list.selected.is_some_and(|at| at.line.is_none()) =>
            {
                self.list.fold(&snapshot)
            }
            SearchAction::OpenOrFold | SearchAction::Open => self.open_matches(cx)?,
            SearchAction::Edit(field) => {
                cx.show_tab(RESULTS_TAB);
                self.editing = Some(field);
            }
            SearchAction::ChangeQuery(change) => {
                change(&mut self.query);
                self.send_query();
            }
            SearchAction::ChangeDirectory => {
                cx.set_base_dir(self.root.clone());
                let help = "a directory such as /etc; Tab completes it";
                cx.prompt(Prompt::new("search in: ", "", help).for_path(), action);
            }
            SearchAction::Clear => {
                (self.inputs, self.editing) = (Default::default(), Some(Field::Text));
                self.inputs_changed();
            }
            SearchAction::History { is_back } => self.recall(is_back)?,
            SearchAction::SearchAgain => self.send(Command::Again)?,
            SearchAction::NextFile { is_forward } => self.list.next_file(&snapshot, is_forward)?,
            SearchAction::Fold => self.list.fold(&snapshot),
            SearchAction::FoldAll => self.list.fold_all(&snapshot),
            SearchAction::SetContext(lines) => {
                self.list.context = lines.min(MAX_CONTEXT_LINES);
                self.list.reveal_selection(&snapshot);
                cx.info(match self.list.context {
                    0 => "no context".to_owned(),
                    lines => format!("{} of context", format::plural(lines.into(), "line")),
                });
            }
            SearchAction::Preview => self.toggle_preview()?,
            SearchAction::Mark => self.list.toggle_mark(&snapshot),
            SearchAction::MarkRange => self.list.mark_range(&snapshot)?,
            SearchAction::Copy(part) => self.copy(part, cx)?,
            SearchAction::CopyCommand => cx.emit(PaneEvent::Copied(
                self.query.rg_command(Some(&self.root.to_string_lossy())),
            )),
            SearchAction::ToShell(part) => self.send_to_shell(part, cx)?,
            SearchAction::NewShell => self.open_shell(cx)?,
            SearchAction::Replace => {
                let groups = self
                    .query
                    .regex
                    .then_some("$1 and ${name} insert groups, $$ a dollar; ");
                let help = format!("{}Enter shows a preview", groups.unwrap_or_default());
                cx.prompt(Prompt::new("replace with: ", "", help), action);
            }
            SearchAction::ToggleChange => self.replacement.review.iter_mut().for_each(|review| review.toggle()),
            SearchAction::ConfirmReplace => self
                .replacement
                .review
                .iter()
                .try_for_each(|review| review.confirm(cx))?,
            SearchAction::Apply(excluded) => {
                self.replacement.review = None;
                self.send(Command::Apply(excluded))?;
            }
            SearchAction::Undo => self.send(Command::Undo)?,
            SearchAction::Save => cx.prompt(Prompt::new("save as: ", "", "a name for this search"), action),
            SearchAction::Show(tab) => {
                if tab == SAVED_TAB {
                    self.saved = self.read_store(super::SearchStore::saved)?;
                }
                cx.show_tab(tab);
            }
            SearchAction::Load(query) => {
                cx.show_tab(RESULTS_TAB);
                self.set_query(query);
            }
            SearchAction::ConfirmDelete(name) => cx.confirm(
                Confirm::new(format!("Delete the saved search {name}?")),
                SearchAction::Delete(name),
            ),
            SearchAction::Delete(name) => {
                let (store, saved_name) = (self.store.clone(), name.clone());
                qd_kit::files::write_with_timeout(&self.state_dir, move || store.forget(&saved_name))
                    .map_err(|error| format!("cannot delete the saved search {name}: {error}"))?;
                self.saved = self.read_store(super::SearchStore::saved)?;
            }
        }
        Ok(())
    }

    /// Selects the clicked row of the pane, or opens it if it was selected.
    pub(super) fn click(&mut self, row: u16, cx: &mut Context) -> Result<(), Refused> {
        match self.list.drawn.iter().find(|(y, _)| *y == row) {
            Some(&(_, position)) => {
                self.editing = None;
                if self.list.selected == Some(position) {
                    return self.run(SearchAction::OpenOrFold, cx);
                }
                self.list.select(&self.handle.snapshot(), position);
            }
            None if row == 0 => self.editing = Some(Field::Text),
            None => {
                if let Some(path) = self.directory_at(row).filter(|_| self.shows_start_page()) {
                    self.change_directory(path)?;
                }
            }
        }
        Ok(())
    }
}
