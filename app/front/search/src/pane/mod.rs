//! The search pane: a query, its results and a preview of the selected file. The engine (`qd-search-live`) searches and
//! loads the visible rows. The same view over all of a session's sources is the "search everything" picker.

mod actions;
mod choice;
mod directory;
mod draw;
mod matches;
mod picker;
mod preview;
mod query;
mod replace;
mod results;
mod skipped;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_core::{
    Handle, SourceId, Supervisor, Wake,
    filter::FieldType::Text,
    supervise::{PendingReply, Policy},
};
use qd_kit::{
    ActionSpec, BodyHooks, Canvas, Column, DialogHooks, Field as FormField, FieldKind, InputError, Line, ResourcePane,
    Row, Scroll, Tab, View, ViewHooks, format, guard::Access,
};
use qd_mux::{Mode, PaneSpec};
use qd_pane::{
    Cursor, Focus, OpenContext, Pane, PaneEvent, PaneKind, PaneTemplate, Refused, RootViewHooks, SessionHooks,
    SessionLinks, base_dir,
    capability::Lifecycle,
    state_dir,
    view::{EngineGuard, refused},
};
use qd_search_live::{
    Field, IndexUnavailable, Query, QueryError, Source,
    engine::{Command, Config, LiveEngine, State, View as Snapshot},
    saved::{SavedSearch, SearchStore},
};
use qd_tty::{InputEvent, KeyKind, MouseButton, MouseKind, Rect};
use qd_ui::edit::LineEdit;

use actions::SearchAction;
pub(crate) use choice::DIRECTORIES;
pub use picker::SearchPane;
use preview::Preview;
use replace::Replacement;
use results::ResultList;

type Context = qd_kit::Context<SearchView>;

const STOP_TIMEOUT: Duration = Duration::from_secs(1);

const RESULTS_TAB: usize = 0;
const SAVED_TAB: usize = 1;
const LOG_TAB: usize = 2;
const SAVED_COLUMNS: &[Column] = &[
    Column::new("name", 12, Text, "the name"),
    Column::new("command", 60, Text, "the equivalent rg command"),
];
const LOG_COLUMNS: &[Column] = &[
    Column::new("file", 24, Text, "the skipped file"),
    Column::new("message", 70, Text, "the reason"),
];
const TABS: &[Tab] = &[
    Tab::custom("results"),
    Tab::table("saved searches", SAVED_COLUMNS).panel(),
    Tab::table("search log", LOG_COLUMNS).panel(),
];

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("search", "search and replace in files, as you type", open);
    kind.options = Some(&["globs", "hidden", "path", "query", "regex", "types"]);
    kind.templates = &[PaneTemplate {
        name: "search files",
        description: "search the files of a directory as you type",
        fields: &[
            FormField::new(
                "path",
                FieldKind::Path,
                "the directory, such as /etc (default: the working directory)",
            ),
            FormField::new(
                "query",
                FieldKind::Text,
                "the text to find, such as listen (default: type it in the pane)",
            ),
        ],
    }];
    kind.uses_root_view = true;
    kind.shows_root_logs = true;
    kind.reads_working_dir = true;
    kind.choice.subject = "a directory";
    kind.choice.forms = &[("other directory\u{2026}", "search files")];
    kind.choice.configured = choice::configured;
    kind
};

/// Opens a search of `path`. The options `query`, `globs`, `types`, `regex` and `hidden` give the first query.
fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let root = root_dir(spec)?;
    let config = Config {
        sources: vec![directory::files_in(&root)],
        state: state_dir(spec, "search"),
    };
    let mut view = SearchView::start(context.supervisor, Arc::clone(&context.wake), config, root)?;
    context.publish(&*view.handle);
    let label = if spec.args.contains_key("path") {
        "opened with"
    } else {
        "working directory"
    };
    view.directories = directory::directories(&view.root, label, context.shell_dir.clone());
    // The start page does without a history that cannot be read. Ctrl-p reports the error.
    view.recent = view.read_store(SearchStore::history).unwrap_or_default();
    let option = |name: &str| spec.args.get(name).cloned().unwrap_or_default();
    let query = Query {
        text: option("query"),
        globs: option("globs"),
        types: option("types"),
        regex: option("regex") == "true",
        hidden: option("hidden") == "true",
        ..Query::default()
    };
    view.editing = query.text.is_empty().then_some(Field::Text);
    view.set_query(query);
    let pane = ResourcePane::new(view, context.time.clone(), Arc::clone(&context.wake));
    Ok(Box::new(pane))
}

fn root_dir(spec: &PaneSpec) -> Result<PathBuf, Refused> {
    let base = match spec.cwd {
        Some(_) => base_dir(spec),
        None => std::env::current_dir().unwrap_or_else(|_| "/".into()),
    };
    let Some(path) = spec.args.get("path") else {
        return Ok(base);
    };
    let root = Some(base.join(path))
        .filter(|literal| Path::exists(literal))
        .unwrap_or_else(|| base.join(qd_os::path::expand(path)));
    match root.metadata() {
        // The search reports a denied path, and the root view may open it.
        Err(error) if error.kind() != std::io::ErrorKind::PermissionDenied => {
            Err(Refused(format!("cannot search {}: {error}", root.display())))
        }
        _ => Ok(root),
    }
}

struct SearchView {
    handle: EngineGuard<LiveEngine>,
    wake: Wake,
    /// Whether this is the picker, which closes after a match is opened.
    is_picker: bool,
    /// Only the picker acts on it.
    wants_to_close: bool,
    /// Whether Enter came in the picker before the query's first match.
    opens_first_match: bool,
    root: PathBuf,
    /// The files of `root`, once the user has changed that.
    changed_source: Option<Arc<dyn Source>>,
    directories: Vec<directory::Directory>,
    /// The history for the start page, newest last.
    recent: Vec<Query>,
    /// The directory of `store`.
    state_dir: PathBuf,
    store: SearchStore,
    saved: Vec<SavedSearch>,
    query: Query,
    is_query_unsent: bool,
    reply: Option<PendingReply<Result<(), QueryError>>>,
    /// The inputs for the pattern, the globs and the types.
    inputs: [LineEdit; 3],
    /// The input that takes the keys. With `None` the results do.
    editing: Option<Field>,
    history_index: Option<usize>,
    list: ResultList,
    preview: Option<Preview>,
    /// Whether the preview opens once the pane is wide enough.
    opens_preview: bool,
    replacement: Replacement,
    /// The search number and group of each heading that was given a hyperlink.
    links: BTreeSet<(u64, u32)>,
}

impl SearchView {
    fn start(supervisor: &Supervisor, wake: Wake, config: Config, root: PathBuf) -> Result<Self, Refused> {
        let store = SearchStore::new(&config.state);
        let state_dir = config.state.clone();
        let policy = Policy {
            stop_deadline: STOP_TIMEOUT,
            ..Policy::default()
        };
        let handle = supervisor
            .start::<LiveEngine>(SourceId::new("search"), config, policy)
            .map_err(refused)?;
        Ok(Self {
            handle: EngineGuard::new(handle, Arc::clone(&wake), STOP_TIMEOUT),
            wake,
            is_picker: false,
            wants_to_close: false,
            opens_first_match: false,
            root,
            changed_source: None,
            directories: Vec::new(),
            recent: Vec::new(),
            state_dir,
            store,
            saved: Vec::new(),
            query: Query::default(),
            is_query_unsent: false,
            reply: None,
            inputs: Default::default(),
            editing: Some(Field::Text),
            history_index: None,
            list: ResultList::default(),
            preview: None,
            opens_preview: false,
            replacement: Replacement::default(),
            links: BTreeSet::new(),
        })
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        self.handle.snapshot()
    }

    /// Reads the history or the saved searches.
    fn read_store<T: Send + 'static>(&self, read: fn(&SearchStore) -> T) -> Result<T, Refused> {
        let store = self.store.clone();
        qd_os::blocking::run(&self.state_dir, move || Ok(read(&store)))
            .map_err(|error| Refused(format!("cannot read {}: {error}", self.state_dir.display())))
    }

    /// Sends a command whose result appears in a later snapshot.
    fn send(&self, command: Command) -> Result<(), Refused> {
        self.handle.request(command).map(drop)
    }

    fn has_failed(&self) -> bool {
        self.handle.state().failure().is_some()
    }

    fn is_typing(&self) -> bool {
        self.editing.is_some() && self.replacement.review.is_none() && !self.has_failed()
    }

    /// Returns how the index was used, and the files that were skipped.
    fn log_entries(&self) -> Vec<(String, String)> {
        let snapshot = self.snapshot();
        let index = snapshot.index.iter().map(|index| match index {
            Ok(files) => format!("narrowed the search to {}", format::plural(*files as u64, "file")),
            Err(missing @ IndexUnavailable::Missing) => missing.to_string(),
            Err(reason) => format!("all files were searched: {reason}"),
        });
        let faults = snapshot
            .faults
            .iter()
            .map(|fault| (fault.what.clone(), fault.why.clone()));
        let more = snapshot.fault_count.saturating_sub(snapshot.faults.len() as u64);
        let more = (more > 0).then(|| (String::new(), format!("and {more} more")));
        let index = index.map(|message| ("index".to_owned(), message));
        let binary =
            skipped::binary(&snapshot).map(|text| (String::new(), format!("{text}; qd search -za reads them")));
        index.chain(faults).chain(more).chain(binary).collect()
    }
}

fn source(snapshot: &Snapshot, index: u16) -> Option<&Arc<dyn Source>> {
    snapshot.sources.get(usize::from(index))
}

impl View for SearchView {
    type Item = Option<SavedSearch>;
    type Action = SearchAction;
    const KIND: &'static str = "search";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.dialog().body();

    fn title(&self, _: &Context) -> String {
        let scope = if self.is_picker {
            "everything".into()
        } else {
            self.root.to_string_lossy()
        };
        match self.snapshot().query.text.as_str() {
            "" => format!("search \u{25b8} {scope}"),
            text => format!("search \u{25b8} {scope}  [{text:.40}]"),
        }
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<SearchAction>> {
        self.action_list(cx)
    }

    fn access(&self, action: &SearchAction) -> Option<Access> {
        Some(action.access())
    }

    fn perform(&mut self, action: SearchAction, cx: &mut Context) -> Result<(), String> {
        Ok(self.run(action, cx)?)
    }

    // The query is drawn from the start, while the engine is still starting.
    fn engine(&self) -> Option<&dyn Handle> {
        self.has_failed().then_some(&*self.handle)
    }

    fn restart(&mut self, _: &mut Context) -> Result<(), String> {
        self.handle.restart();
        self.list.search_number = 0;
        self.set_query(self.query.clone());
        Ok(())
    }

    fn update(&mut self, cx: &mut Context) {
        if self.has_failed() {
            self.is_query_unsent = true;
        } else if self.is_query_unsent {
            self.try_to_send_query();
        }
        if let Some(reply) = self.reply.as_mut().and_then(PendingReply::try_take) {
            self.reply = None;
            if let Err(error) = reply {
                cx.error(error.to_string());
            }
        }
        let snapshot = self.snapshot();
        if !self.has_failed()
            && let Err(error) = self.restore_directory(&snapshot)
        {
            cx.error(error);
        }
        self.list.sync(&snapshot);
        if let Err(error) = self.update_replacement(&snapshot.replace, cx) {
            cx.error(error);
        }
    }

    fn back(&mut self, cx: &mut Context) -> bool {
        let result = if self.replacement.review.take().is_some() {
            cx.info("nothing was replaced");
            self.send(Command::Leave)
        } else if !self.list.marked.is_empty() {
            self.list.marked.clear();
            Ok(())
        } else if self.snapshot().state == State::Running {
            self.send(Command::Cancel)
        } else {
            return false;
        };
        result.unwrap_or_else(|error| cx.error(error));
        true
    }

    fn rows(&self, tab: usize) -> Vec<Row<Self::Item>> {
        if tab == SAVED_TAB {
            let row = |saved: &SavedSearch| {
                Row::new(&saved.name, Some(saved.clone()))
                    .text(&saved.name)
                    .text(saved.query.rg_command(None))
            };
            return self.saved.iter().map(row).collect();
        }
        let row =
            |(file, message): (String, String)| Row::new(format!("{file}\n{message}"), None).text(file).text(message);
        self.log_entries().into_iter().map(row).collect()
    }

    fn empty_text(&self, tab: usize) -> String {
        match tab {
            SAVED_TAB => "no saved searches; m in the results saves one".to_owned(),
            _ => "no files were skipped".to_owned(),
        }
    }

    fn status(&self, _: &Context) -> String {
        let snapshot = self.snapshot();
        if snapshot.query.text.is_empty() {
            return String::new();
        }
        let marked = match self.list.marked.len() {
            0 => String::new(),
            count => format!(" ({count} marked)"),
        };
        let state = match snapshot.state {
            State::Running => " searching",
            State::Cancelled => " stopped",
            State::Idle | State::Done => "",
        };
        format!("{}{marked}{state}", format::grouped(snapshot.totals.matches))
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        let snapshot = self.snapshot();
        let replacement = self.replacement.summary(&snapshot.replace);
        replacement.or_else(|| Some(self.search_summary(&snapshot)))
    }
}

impl DialogHooks for SearchView {
    fn submit(&mut self, action: &SearchAction, text: &str, cx: &mut Context) -> Result<(), InputError> {
        match (action, text.trim()) {
            (SearchAction::ChangeDirectory, "") => return Err("a directory is required".into()),
            (SearchAction::ChangeDirectory, path) => self.change_directory(path.into()).map_err(String::from)?,
            (SearchAction::Save, "") => return Err("a name is required".into()),
            (SearchAction::Save, name) => {
                let (store, saved_name, query) = (self.store.clone(), name.to_owned(), self.query.clone());
                qd_kit::files::write_with_timeout(&self.state_dir, move || store.save(&saved_name, &query))
                    .map_err(|error| format!("cannot save the search: {error}"))?;
                cx.info(format!("saved as {name}; ' lists the saved searches"));
            }
            _ => {
                // The engine checks this too, but an error here leaves the prompt open.
                if let Ok(compiled) = self.query.compile() {
                    qd_search_live::replace::check_template(&compiled, text).map_err(|error| error.to_string())?;
                }
                self.send(Command::Plan(text.to_owned())).map_err(String::from)?;
            }
        }
        Ok(())
    }
}

impl BodyHooks for SearchView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context) -> Cursor {
        let snapshot = self.snapshot();
        if let Err(error) = self.draw_below_query(canvas, area, focus, &snapshot) {
            cx.error(error);
        }
        self.draw_query(canvas, area, snapshot.error.as_ref())
            .filter(|_| self.is_typing())
    }

    fn scroll_body(&mut self, scroll: Scroll, _: &mut Context) {
        match &mut self.replacement.review {
            Some(review) => review.scroll(scroll),
            None => self.list.scroll(&self.handle.snapshot(), scroll),
        }
    }

    fn body_input(&mut self, event: &InputEvent, cx: &mut Context) -> bool {
        if let InputEvent::Key(key) = event
            && key.kind != KeyKind::Release
            && self.shows_start_page()
            && self.start_page_key(key, cx)
        {
            return true;
        }
        match event {
            InputEvent::Key(key) if key.kind != KeyKind::Release && self.is_typing() => return self.query_key(key),
            InputEvent::Paste(bytes) if self.is_typing() => {
                self.input_mut()
                    .insert(String::from_utf8_lossy(bytes).lines().next().unwrap_or_default());
                self.inputs_changed();
            }
            InputEvent::Mouse(mouse) if mouse.kind == MouseKind::Press(MouseButton::Left) => {
                self.click(mouse.row, cx).unwrap_or_else(|error| cx.error(error));
            }
            _ => return false,
        }
        true
    }

    fn body_mode(&self) -> Mode {
        if self.is_typing() { Mode::Input } else { Mode::Nav }
    }

    fn body_hints(&self) -> Option<&'static [(&'static str, &'static str)]> {
        if self.replacement.review.is_some() {
            return Some(replace::HINTS);
        }
        self.is_typing().then_some(if self.is_picker {
            query::PICKER_HINTS
        } else {
            query::HINTS
        })
    }
}

impl SessionHooks for SearchView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.root_view().lifecycle();

    fn poll_events(&mut self, cx: &mut Context) {
        // New results change the hints, which the session reads again after a title.
        let state = |view: &Self| (view.list.search_number, view.list.selected.is_some(), view.body_hints());
        let before = state(self);
        self.update(cx);
        self.open_awaited_match(cx);
        if state(self) != before {
            cx.emit(PaneEvent::Title(qd_os::text::escape_line(&self.title(cx))));
        }
    }
}

impl RootViewHooks for SearchView {
    fn is_restricted(&self) -> bool {
        skipped::denied(&self.snapshot()).is_some()
    }

    fn root_view_changed(&mut self, _: &mut Context) -> Result<(), Refused> {
        // The preview holds lines of its file, and the list stays until a repeated search has results.
        if self.preview.take().is_some() {
            self.toggle_preview()?;
        }
        let sources = self.snapshot().sources.to_vec();
        if sources.is_empty() || self.replacement.review.is_some() && qd_root::is_active() {
            return Ok(());
        }
        self.replacement.review = None;
        self.send(Command::Sources(sources))
    }
}

impl Lifecycle for SearchView {
    fn changed_options(&self) -> Vec<(String, String)> {
        let path = self.root.to_str().filter(|_| self.changed_source.is_some());
        Vec::from_iter(path.map(|path| ("path".to_owned(), path.to_owned())))
    }
}
