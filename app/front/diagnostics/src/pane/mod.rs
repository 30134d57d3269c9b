//! The diagnostics pane: ruff's findings in a directory, and the compilers' messages from the session's builds.

mod listing;
mod ruff;
mod source;

use std::{
    path::Path,
    sync::{Arc, mpsc},
};

use qd_compiler_messages::{Diagnostic, Entry, SetState, Snapshot, Store};
use qd_core::{
    Filter, Wake, WakeGuard, WatchCell,
    filter::FieldType::{Keyword, Number, Text},
};
use qd_kit::{
    ActionSpec, Choice, Column, Detail, Field, FieldKind, FilterHooks, FilterPrompt, InputError, Line, OverviewHooks,
    RowHooks, RowSource, Tab, View, ViewHooks, format, guard::Access, line,
};
use qd_lint::LintCommand;
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneKind, PaneTemplate, Refused, SessionHooks, base_dir, option, view::no_match_text,
};
use qd_preview::Preview;
use qd_ui::Role;

use listing::{Item, Listing, ROLES};

type Context = qd_kit::Context<DiagnosticsView>;

const FINDINGS: &[Column] = &[
    Column::new("location", 20, Text, "").alias("file").up_to(50).keep_end(),
    Column::new("severity", 9, Keyword, "").ascending().from_table_width(66),
    Column::new("code", 9, Keyword, "").up_to(18).from_table_width(57),
    Column::new("message", 24, Text, "").main().up_to(300),
    Column::new("fix", 7, Keyword, "").from_table_width(100),
    Column::new("task", 18, Keyword, "").from_table_width(120),
];
/// The filter field of each column of the findings.
const SORT_FIELDS: [&str; 6] = ["file", "severity", "code", "message", "fix", "task"];
const GROUPS: &[Column] = &[
    Column::new("name", 24, Keyword, "").up_to(50).keep_end(),
    Column::new("errors", 7, Number, "").descending(),
    Column::new("warnings", 9, Number, ""),
    Column::new("lint", 7, Number, ""),
    Column::new("first message", 20, Text, "").up_to(300),
];
const TABS: &[Tab] = &[
    Tab::table("Findings", FINDINGS),
    Tab::table("Files", GROUPS),
    Tab::table("Rules", GROUPS),
    Tab::table("Tasks", GROUPS),
];

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("diagnostics", "lint findings and compiler errors, with fixes", open);
    kind.options = Some(&["path", "ruff"]);
    kind.templates = &[PaneTemplate {
        name: "diagnostics",
        description: "list ruff's findings and the compiler errors of builds",
        fields: &[
            Field::new(
                "path",
                FieldKind::Path,
                "the project's directory (default: the working directory)",
            ),
            Field::new(
                "ruff",
                FieldKind::Path,
                "the project's own ruff, such as .venv/bin/ruff, or off (default: built in)",
            ),
        ],
    }];

    kind
};

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let path = base_dir(spec).join(qd_os::path::expand(option(spec, "path").unwrap_or(".")));
    let refuse = |error: std::io::Error| Refused(format!("cannot check {}: {error}", path.display()));
    let root: Arc<Path> = path.join(".").canonicalize().map_err(refuse)?.into();
    // Builds share the session's store. ruff's findings belong to this pane, and go with it.
    let stores = [context.share(|| Ok(Store::default()))?, Arc::default()];
    let filter = WatchCell::new(None::<Filter>);
    let listing = Arc::new(Listing::new(&root, Snapshot::default(), filter.load()));
    let latest = WatchCell::new((Arc::clone(&listing), None));

    let (sender, changes) = mpsc::sync_channel(1);
    let notify: Wake = Arc::new(move || _ = sender.try_send(()));
    let mut guards = Vec::from_iter(stores.iter().map(|store| store.subscribe(Arc::clone(&notify))));
    guards.push(filter.on_change(Arc::clone(&notify)));
    guards.push(latest.on_change(Arc::clone(&context.wake)));
    notify();
    let shared = (stores.clone(), filter.clone(), latest.clone(), Arc::clone(&root));
    let list = move || {
        // Holding the previous listing keeps the session's thread from freeing it.
        let ((stores, filter, latest, root), mut _previous) = (shared, None);
        for () in changes {
            let sets = stores.iter().flat_map(|store| store.snapshot().sets.clone()).collect();
            let (snapshot, filter, mut listing) = (Snapshot { sets }, filter.load(), Arc::clone(&latest.load().0));
            let ruff = snapshot.sets.iter().find(|(producer, _)| producer.task.is_none());
            let state = ruff.map(|(_, set)| set.state);
            if !listing.is_current(&snapshot, &filter) {
                let next = Arc::new(Listing::new(&root, snapshot, filter));
                _previous = Some(std::mem::replace(&mut listing, next));
            }
            latest.publish((listing, state));
        }
    };
    (std::thread::Builder::new().name("qd-diagnostics".into()).spawn(list)).map_err(refuse)?;

    let view = DiagnosticsView {
        ruff: (option(spec, "ruff") != Some("off") && context.fronts.missing_engine_error("lint").is_none())
            .then(|| ruff::Ruff::start(context, spec, &root, Arc::clone(&stores[1])))
            .transpose()?,
        preview: Preview::open(Arc::clone(&context.wake)).map_err(refuse)?,
        filter: (String::new(), filter),
        listing,
        latest,
        ruff_state: None,
        shown: None,
        edit: None,
        version: 0,
        listing_version: 0,
        _guards: guards,
    };
    let mut pane = context.pane(view, spec)?;
    pane.cx.detail.is_wrapped = true;
    Ok(Box::new(pane))
}

#[derive(Clone)]
enum Action {
    Edit(Arc<Diagnostic>),
    TogglePreview,
    ShowGroup(String),
    Lint(LintCommand),
    Apply(Arc<qd_lint::Preview>),
}

struct DiagnosticsView {
    ruff: Option<ruff::Ruff>,
    preview: Preview,
    filter: (String, WatchCell<Option<Filter>>),
    listing: Arc<Listing>,
    /// The state of ruff's findings in the listing, once it has started.
    ruff_state: Option<SetState>,
    latest: WatchCell<(Arc<Listing>, Option<SetState>)>,
    /// The finding whose source the preview loads.
    shown: Option<Arc<Diagnostic>>,
    /// The finding to open in the editor once its line is loaded.
    edit: Option<Arc<Diagnostic>>,
    /// Increases when the details change.
    version: u64,
    listing_version: u64,
    _guards: Vec<WakeGuard>,
}

impl DiagnosticsView {
    fn load(&mut self, found: Option<Arc<Diagnostic>>) {
        if let Some((found, path)) = found.as_ref().and_then(|found| Some((found, found.path.as_ref()?))) {
            self.preview
                .load(path, source::position(found).map_or(1, |(line, _)| line));
        }
        (self.shown, self.version) = (found, self.version + 1);
    }

    /// Describes ruff's latest run.
    fn ruff_status(&self) -> (String, Role) {
        let Some(ruff) = &self.ruff else {
            return ("ruff is off".into(), Role::TextDim);
        };
        let checked = |files| format!("ruff checked {}", format::plural(files as u64, "file"));
        match (self.ruff_state, ruff.handle.snapshot().files) {
            _ if ruff.pending.is_some() => ("working\u{2026}".into(), Role::TextInfo),
            (Some(SetState::Failed), _) => ("ruff failed \u{b7} r checks again".into(), Role::TextError),
            (Some(SetState::Current), Some(0)) => ("no Python files".into(), Role::TextDim),
            (Some(SetState::Current), Some(files)) => (checked(files), Role::TextDim),
            _ => ("ruff is checking\u{2026}".into(), Role::TextInfo),
        }
    }
}

impl SessionHooks for DiagnosticsView {}

impl View for DiagnosticsView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "diagnostics";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().overview();

    fn title(&self, _: &Context) -> String {
        format!("diagnostics \u{25b8} {}", self.listing.root.display())
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let found = cx.selected().map(|item| Arc::clone(&item.entry.diagnostic));
        let has_file = found.as_ref().is_some_and(|found| found.path.is_some());
        let preview = ActionSpec::new("p", "show or hide the preview", Action::TogglePreview).hint("preview");
        let edit = Action::Edit(found.unwrap_or_default());
        let edit = ActionSpec::new("e, o", "open the file in an editor", edit);
        let mut all = vec![preview, edit.hint("edit").require(has_file, "no file is selected")];
        if let Some(ruff) = &self.ruff {
            all.retain(|_| ruff.review.is_none());
            all.extend(ruff.actions(cx));
        }
        if let Some(term) = cx.selected().and_then(|item| item.term.clone())
            && !cx.is_detail_focused()
        {
            all.push(ActionSpec::new("Enter", "show its findings", Action::ShowGroup(term)).hint("show"));
        }
        all
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::TogglePreview | Action::ShowGroup(_) | Action::Lint(LintCommand::Check | LintCommand::Rule(_)) => {
                Access::Read
            }
            Action::Edit(_) | Action::Lint(_) | Action::Apply(_) => Access::Change,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::Edit(found) => {
                self.load(Some(Arc::clone(&found)));
                self.edit = Some(found);
            }
            Action::TogglePreview if cx.is_detail_open() => cx.close_detail(),
            Action::TogglePreview => cx.open_detail(),
            Action::ShowGroup(term) => {
                cx.show_tab(0);
                cx.set_filter(match self.filter.0.as_str() {
                    text if qd_core::filter::has_alternatives(text) => format!("({text}) {term}"),
                    text => format!("{text} {term}"),
                });
            }
            Action::Lint(command) => self.ruff.as_mut().ok_or("ruff is off")?.send(command)?,
            Action::Apply(review) => self.ruff.as_mut().ok_or("ruff is off")?.apply(review, cx)?,
        }
        Ok(())
    }

    fn engine(&self) -> Option<&dyn qd_core::Handle> {
        Some(&*self.ruff.as_ref()?.handle)
    }

    fn update(&mut self, cx: &mut Context) {
        let previous = Arc::clone(&self.listing);
        (self.listing, self.ruff_state) = (*self.latest.load()).clone();
        if !Arc::ptr_eq(&previous, &self.listing) {
            self.listing_version += 1;
            // The kit selects from the new rows after this call.
            cx.redraw_in(std::time::Duration::ZERO);
        }
        let root = Arc::clone(&self.listing.root);
        let selected = cx
            .selected()
            .filter(|_| cx.is_detail_open())
            .map(|item| Arc::clone(&item.entry.diagnostic));
        if let Some(found) = self.edit.take() {
            let path = found.path.as_deref().and_then(Path::to_str);
            match path.map(|path| source::open_editor(&found, path, &self.preview, &root)) {
                Some(Some(event)) => cx.emit(event),
                Some(None) => self.edit = Some(found),
                None => cx.error("cannot open the file: its name is not valid UTF-8"),
            }
        }
        if self.edit.is_none() && selected.as_ref().map(Arc::as_ptr) != self.shown.as_ref().map(Arc::as_ptr) {
            self.load(selected);
        }
        if let Some(ruff) = &mut self.ruff {
            self.version += u64::from(ruff.update(self.shown.as_deref(), &root, cx));
        }
    }

    fn back(&mut self, _: &mut Context) -> bool {
        let is_preview = |(command, _): &mut (LintCommand, _)| matches!(command, LintCommand::Preview(..));
        self.ruff
            .as_mut()
            .is_some_and(|ruff| ruff.pending.take_if(is_preview).is_some())
    }

    fn rows(&self, tab: usize) -> Vec<qd_kit::Row<Item>> {
        let group = tab.checked_sub(1).and_then(|group| self.listing.groups.get(group));
        group.cloned().unwrap_or_default()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.listing_version)
    }

    fn empty_text(&self, _: usize) -> String {
        match self.listing.counts.iter().sum() {
            0 if self.ruff_state == Some(SetState::Current) => format!("No findings: {}.", self.ruff_status().0),
            0 => format!(
                "Nothing yet: {}\nCompiler errors appear here when a build pane runs a task.",
                self.ruff_status().0
            ),
            total => no_match_text(total),
        }
    }

    fn detail(&self, width: u16, cx: &Context) -> Option<Detail> {
        if let Some(diff) = self.ruff.as_ref().and_then(|ruff| ruff.diff(&self.listing.root)) {
            return Some(diff);
        }
        let (found, tasks) = (self.shown.as_ref()?, &cx.selected()?.entry.tasks);
        let mut lines = vec![line(found.to_string(), ROLES[found.severity as usize])];
        lines.extend(source::excerpt(found, &self.preview, width).unwrap_or_default());
        lines.extend(found.notes.iter().map(|note| line(note, Role::Text)));
        lines.extend((!tasks.is_empty()).then(|| line(format!("reported by {}", tasks.join(", ")), Role::TextDim)));
        if let Some(ruff) = &self.ruff {
            lines.push(Line::new());
            lines.extend(ruff.rule(found));
        }
        let title = found.location(&self.listing.root).unwrap_or(found.tool.to_owned());
        Some(Detail::new(title, lines))
    }

    fn detail_version(&self, _: &Context) -> Option<u64> {
        Some(self.version + self.preview.version())
    }

    fn row_filter(&self, cx: &Context) -> Option<String> {
        let item = cx.selected()?;
        let code = item.entry.diagnostic.code.as_deref().map(format::filter_value);
        item.term.clone().or(code.map(|code| format!("code:{code}")))
    }

    fn status(&self, _: &Context) -> String {
        let (shown, total) = (self.listing.entries.len() as u64, self.listing.counts.iter().sum());
        if self.filter.0.is_empty() {
            String::new()
        } else if !Arc::ptr_eq(&self.listing.filter, &self.filter.1.load()) {
            "filtering\u{2026}".to_owned()
        } else {
            format::filter_status(&self.filter.0, shown, total)
        }
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        let counts = (self
            .listing
            .counts
            .into_iter()
            .zip(["error", "warning", "lint finding"]))
        .zip(ROLES);
        let counts = counts.filter(|((count, _), _)| *count > 0);
        let counts = counts.map(|((count, noun), role)| (format::plural(count, noun) + "  ", role));
        Some(counts.chain([self.ruff_status()]).collect())
    }
}

impl RowHooks for DiagnosticsView {
    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<Item>> {
        (tab == 0).then_some(&*self.listing)
    }

    /// Sorts the findings through the filter, which another thread applies.
    fn sort_by(&mut self, tab: usize, sort: qd_kit::Sort, cx: &mut Context) -> bool {
        let Some(field) = SORT_FIELDS.get(sort.column).filter(|_| tab == 0) else {
            return false;
        };
        let order = format!("sort:{}{field}", if sort.is_descending { "-" } else { "" });
        let terms = self.filter.0.split(' ').filter(|term| !term.starts_with("sort:"));
        cx.set_filter(Vec::from_iter(terms.chain([order.as_str()])).join(" "));
        cx.mark_sort(tab, None);
        true
    }
}

impl FilterHooks for DiagnosticsView {
    fn filter(&self, _: usize) -> Option<String> {
        Some(self.filter.0.clone())
    }

    fn set_filter(&mut self, text: &str, _: &mut Context) -> Result<(), InputError> {
        (self.filter.1).publish(Some(Filter::checked(text, &Entry::schema(), &qd_kit::now())?));
        text.trim().clone_into(&mut self.filter.0);
        Ok(())
    }

    fn complete_filter(&self, text: &str, _: &Context) -> Vec<Choice> {
        let rows = self
            .listing
            .entries
            .iter()
            .map(|(_, entry)| entry.fields(&self.listing.root));
        FilterPrompt::complete(text, &Entry::schema(), rows)
    }
}

impl OverviewHooks for DiagnosticsView {
    fn banners(&self) -> Vec<Line> {
        let dropped = self.listing.snapshot.sets.values().map(|set| set.dropped as u64);
        let dropped = Some(dropped.sum()).filter(|count| *count > 0);
        let dropped =
            dropped.map(|count| format!("{} over the limit and not listed", format::plural(count, "finding")));
        let watch_error = self
            .ruff
            .as_ref()
            .and_then(|ruff| ruff.handle.snapshot().watch_error.clone());
        let warnings = dropped.into_iter().chain(watch_error);
        warnings.map(|text| line(text, Role::TextWarn)).collect()
    }
}
