//! The `files` pane: a service's configuration files, and the diff or the content of the selected one.

use std::sync::Arc;

use qd_core::{Fields, Filter, Schema, Timestamp, ValueRef, Wake, filter::FieldType};
use qd_kit::{
    ActionSpec, Canvas, Column, Detail, Field, FieldKind, FilterHooks, InputError, Line, OverviewHooks, Row, Tab,
    TableAreas, View, ViewHooks, format,
    guard::Access,
    line,
    service::ServiceRef,
    verbs::{SelectedService, ServiceVerb},
};
use qd_mux::PaneSpec;
use qd_os::blocking::BlockingCall;
use qd_pane::{
    LoadGuard, OpenContext, Pane, PaneKind, PaneTemplate, PendingLoads, Refused, SessionHooks, TimeMode, base_dir,
    option, view::no_match_text,
};
use qd_repair::config_files::{MAX_TRACKED_FILES, Origin, ReadError, time_text};
use qd_tty::{Rect, Size};
use qd_ui::Role;

use super::{
    FileWatch,
    lines::{diff_lines, diff_size, numbered_lines},
    listing::{Comparison, ListedFile, Listing, ListingRequest},
};
use crate::pane::source::HostSource;

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded(
        "files",
        "a service's configuration files, and what changed in them",
        open,
    );
    kind.options = Some(&["file"]);
    kind.templates = &[PaneTemplate {
        name: "files",
        description: "a service's configuration files, and what changed in them",
        fields: &[Field::new(
            "service",
            FieldKind::Text,
            "The name of a unit, container or program, such as nginx",
        )],
    }];
    kind.time_mode = TimeMode::Follows;
    kind
};

const COLUMNS: &[Column] = &[
    Column::new("file", 20, FieldType::Text, "the path")
        .up_to(72)
        .keep_end()
        .main(),
    Column::new("changed", 12, FieldType::Time, "when it was last changed"),
    Column::new("diff", 12, FieldType::Text, "the lines that were added and removed").up_to(32),
];
/// A lower pane shows only the selected file, whose header then has its position in the list.
const MIN_LIST_HEIGHT: u16 = 11;

type Context = qd_kit::Context<FilesView>;
type Loaded = Result<Arc<Listing>, String>;

#[derive(Debug, Clone, Copy)]
enum Action {
    Edit,
    Revert,
    TogglePreview,
    Older,
    Newer,
}

/// A line of a file, for the filter.
struct SearchedLine<'a> {
    file: &'a str,
    text: &'a str,
}

impl Fields for SearchedLine<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        match name {
            "file" => Some(ValueRef::Str(self.file)),
            "text" => Some(ValueRef::Str(self.text)),
            _ => None,
        }
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        found(self.text)
    }
}

struct Search {
    text: String,
    filter: Filter,
    /// The indexes of the matching lines, for each file of the listing.
    matches: Vec<Vec<usize>>,
}

impl Search {
    fn run(&mut self, files: &[ListedFile]) {
        let search = |file: &ListedFile| {
            let is_match = |(_, text): &(usize, &String)| self.filter.matches(&SearchedLine { file: &file.path, text });
            let lines = file.lines.iter().flatten().enumerate();
            lines.filter(is_match).map(|(index, _)| index).collect()
        };
        self.matches = files.iter().map(search).collect();
    }
}

struct FilesView {
    /// Keeps the host engine running, whose samples drive the watch.
    _source: HostSource,
    watch: Arc<FileWatch>,
    request: ListingRequest,
    /// The revision of the watch that the last reading started at.
    revision: u64,
    call: Option<(BlockingCall<Loaded>, Option<LoadGuard>)>,
    loaded: Option<Loaded>,
    loads: PendingLoads,
    search: Option<Search>,
    /// The index of the selected file's comparison.
    base: usize,
    is_previewed: bool,
    tabs: [Tab; 1],
    size: Size,
    wake: Wake,
    version: u64,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let missing = || Refused("a files pane needs the option `service`, such as nginx".to_owned());
    let name = option(spec, "service").ok_or_else(missing)?;
    let source = HostSource::open(context)?;
    let watch = source
        .files()
        .ok_or_else(|| Refused("a replay has no files".to_owned()))?;
    let absolute = |path: &str| std::path::absolute(base_dir(spec).join(path)).ok();
    let view = FilesView {
        _source: source,
        watch,
        request: ListingRequest {
            name: name.to_owned(),
            extra_file: (option(spec, "file").and_then(absolute)).map(|path| path.to_string_lossy().into_owned()),
            entities: Vec::new(),
            at: None,
        },
        revision: 0,
        call: None,
        loaded: None,
        loads: PendingLoads::clone(context.loads),
        search: None,
        base: 0,
        is_previewed: false,
        tabs: [Tab::table("Files", COLUMNS).with_fixed_detail()],
        size: context.size,
        wake: Arc::clone(&context.wake),
        version: 0,
    };
    Ok(Box::new(context.pane(view, spec)?))
}

/// Returns when a file changed, as `at 13:40:02` or `on 2026-12-24`.
fn when(time: Timestamp) -> String {
    let text = time_text(time);
    format!("{} {text}", if text.contains(':') { "at" } else { "on" })
}

impl FilesView {
    fn files(&self) -> &[ListedFile] {
        match &self.loaded {
            Some(Ok(listing)) => &listing.files,
            _ => &[],
        }
    }

    fn selected(&self, cx: &Context) -> Option<&ListedFile> {
        self.files().get(*cx.selected()?)
    }

    fn selected_matches(&self, cx: &Context) -> Option<&[usize]> {
        Some(self.search.as_ref()?.matches.get(*cx.selected()?)?)
    }

    fn comparison(&self, cx: &Context) -> Option<&Comparison> {
        self.selected(cx)?.comparisons.get(self.base)
    }

    /// Returns the number of the first line that matches the search, or else that has changed.
    fn selected_line(&self, cx: &Context) -> Option<usize> {
        let matched = self.selected_matches(cx).and_then(|matches| Some(matches.first()? + 1));
        matched.or_else(|| self.comparison(cx)?.diff.first_line)
    }

    fn service(&self) -> ServiceRef {
        ServiceRef::Local(self.request.name.clone())
    }

    /// Returns the rows of the list, with its heading. A single file needs no list.
    fn list_height(&self, height: u16, cx: &Context) -> u16 {
        match cx.rows().len() {
            0 => height,
            1 => 0,
            _ if height < MIN_LIST_HEIGHT => 0,
            _ => cx.table_height().min(height / 3),
        }
    }

    fn take_listing(&mut self, cx: &mut Context) {
        let Some(loaded) = self.call.as_ref().and_then(|(call, _)| call.try_take()) else {
            return;
        };
        let newest = |view: &Self| view.files().first().map(|file| (file.path.clone(), file.changed_at));
        let before = newest(self);
        if let Ok(listing) = &loaded {
            self.request.entities.clone_from(&listing.entities);
        }
        self.call = None;
        self.loaded = Some(loaded);
        self.version += 1;
        if let Some(mut search) = self.search.take() {
            search.run(self.files());
            self.search = Some(search);
        }
        let after = newest(self);
        let base_is_gone = self.comparison(cx).is_none();
        if after != before || base_is_gone {
            self.base = 0;
        }
        // A new edit is shown at once, unless the user has moved to another file or is reading this one.
        let is_idle = cx.selected_index() == 0 && !cx.has_dialog() && !cx.is_detail_focused();
        if let Some((path, _)) = after.filter(|_| is_idle) {
            cx.select(path);
        }
    }

    fn start_listing(&mut self, cx: &Context) {
        let revision = self.watch.revision();
        let is_current = revision == self.revision && cx.time() == self.request.at;
        if is_current || revision == 0 || self.call.is_some() {
            return;
        }
        let Some(machine) = self.watch.machine() else { return };
        self.revision = revision;
        self.request.at = cx.time();
        let watch = Arc::clone(&self.watch);
        let request = self.request.clone();
        let wake = Arc::clone(&self.wake);
        let read = move || Listing::read(&watch, &machine, &request).map(Arc::new);
        match BlockingCall::start(move || read().map_err(|error| error.to_string()), move |_| wake()) {
            Ok(call) => self.call = Some((call, cx.time().map(|_| self.loads.start()))),
            Err(error) => {
                self.loaded = Some(Err(format!("cannot read the files: {error}")));
                self.version += 1;
            }
        }
    }

    /// Returns what the details show of a file, and their lines.
    fn describe(&self, file: &ListedFile, cx: &Context) -> (String, Vec<Line>) {
        let changed = file.changed_at.map(|time| format!("changed {}", when(time)));
        let lines = match &file.lines {
            Ok(lines) => lines,
            Err(ReadError::NotFound) if !file.comparisons.is_empty() => {
                let removed = file.changed_at.map(|time| format!("removed {}", when(time)));
                let lines = self
                    .comparison(cx)
                    .map(|comparison| diff_lines(&comparison.diff, usize::MAX));
                return (removed.unwrap_or_default(), lines.unwrap_or_default());
            }
            Err(error) => {
                let reason = line(format!("Not shown: {error}."), Role::TextDim);
                return (changed.unwrap_or_default(), vec![reason]);
            }
        };
        let changed = changed.unwrap_or_default();
        if let Some(matches) = self.selected_matches(cx) {
            let count = format::plural(matches.len() as u64, "matching line");
            return (count, numbered_lines(lines, matches.iter().copied()));
        }
        let Some(comparison) = self.comparison(cx).filter(|_| !self.is_previewed) else {
            return (format!("last {changed}"), numbered_lines(lines, 0..lines.len()));
        };
        let is_last_edit = comparison.back == 1 && comparison.origin == Origin::Copy;
        let source = (!is_last_edit).then(|| line(format!("compared with {}", comparison.base), Role::TextInfo));
        let rows = self.size.rows - self.list_height(self.size.rows, cx);
        let rows = usize::from(rows).saturating_sub(1 + usize::from(source.is_some()));
        (
            changed,
            source.into_iter().chain(diff_lines(&comparison.diff, rows)).collect(),
        )
    }
}

impl View for FilesView {
    type Item = usize;
    type Action = Action;
    const KIND: &'static str = "files";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.filter().overview();

    fn title(&self, _: &Context) -> String {
        let name = match &self.loaded {
            Some(Ok(listing)) => &listing.name,
            _ => &self.request.name,
        };
        format!("files \u{25b8} {name}")
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        const NO_EARLIER: &str = "no earlier version of this file is known";
        let file = self.selected(cx);
        let versions = file.map_or(0, |file| file.comparisons.len());
        let past = cx.time().map(|_| "this is the past: t, then l, returns to live");
        let older = ActionSpec::new("<", "compare with an older version", Action::Older);
        let older = older.require(self.base + 1 < versions, "no older version is known");
        vec![
            ActionSpec::new("u", "undo the change: revert the file\u{2026}", Action::Revert)
                .hint("revert")
                .disabled(past)
                .require(versions > 0, NO_EARLIER),
            ActionSpec::new("e", "edit the file", Action::Edit)
                .hint("edit")
                .disabled(past)
                .require(file.is_some(), "no file is selected"),
            ActionSpec::new("p", "preview the whole file, or show its diff", Action::TogglePreview)
                .hint(if self.is_previewed { "diff" } else { "whole file" })
                .require(versions > 0, NO_EARLIER),
            older.hint("older"),
            ActionSpec::new(">", "compare with a newer version", Action::Newer)
                .hint("newer")
                .require(self.base > 0, "this is the last change"),
        ]
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::TogglePreview | Action::Older | Action::Newer => Access::Read,
            Action::Edit | Action::Revert => Access::Change,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        let path = self.selected(cx).ok_or("no file is selected")?.path.clone();
        self.version += 1;
        match action {
            Action::Edit => {
                let mut flags = vec![format!("--file={path}")];
                flags.extend(self.selected_line(cx).map(|line| format!("--mentioned={path}:{line}")));
                return cx.manage_service("edit", &self.service(), &flags);
            }
            Action::Revert => {
                let mut flags = vec![format!("--file={path}")];
                // Without `<`, the command undoes the last change, and refuses to skip a version that is missing.
                let chosen = self.comparison(cx).filter(|_| self.base > 0);
                flags.extend(chosen.map(|comparison| format!("--back={}", comparison.back)));
                return cx.manage_service("revert", &self.service(), &flags);
            }
            Action::TogglePreview => self.is_previewed ^= true,
            Action::Older => self.base += 1,
            Action::Newer => self.base = self.base.saturating_sub(1),
        }
        self.is_previewed &= matches!(action, Action::TogglePreview);
        let first_line = self.comparison(cx).and_then(|comparison| comparison.diff.first_line);
        let top = first_line.filter(|_| self.is_previewed).unwrap_or(0);
        cx.detail.scroll_to_line(top.saturating_sub(3));
        Ok(())
    }

    fn update(&mut self, cx: &mut Context) {
        self.take_listing(cx);
        self.start_listing(cx);
    }

    fn selection_changed(&mut self, _: &mut Context) {
        self.base = 0;
        self.is_previewed = false;
    }

    fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        let Some(file) = self.selected(cx) else {
            let is_known = matches!(self.loaded, Some(Ok(_)));
            return is_known.then(|| SelectedService::new(self.service()).without(ServiceVerb::Files));
        };
        let selected = SelectedService::for_file(&file.path).with_service(self.service());
        Some(
            selected
                .with_own_key(ServiceVerb::Edit, "e")
                .with_own_key(ServiceVerb::Revert, "u")
                .without(ServiceVerb::Files),
        )
    }

    fn rows(&self, _: usize) -> Vec<Row<usize>> {
        let row = |(index, file): (usize, &ListedFile)| {
            let mut row = Row::new(&file.path, index)
                .text(&file.path)
                .value(file.changed_at, time_text);
            row.time = file.changed_at;
            if let Some(search) = &self.search {
                let count = search.matches.get(index).map(Vec::len).filter(|count| *count > 0)?;
                return Some(row.text(format::plural(count as u64, "matching line")));
            }
            Some(match (&file.lines, file.comparisons.first()) {
                (Err(ReadError::NotFound), _) => row.text("removed").accent(Role::TextError),
                (Err(ReadError::Secret), _) => row.text("secret").accent(Role::TextDim),
                (Err(_), _) => row.text("not shown").accent(Role::TextDim),
                (_, None) => row.text(""),
                (_, Some(last)) => row.text(diff_size(&last.diff)).accent(Role::TextWarn),
            })
        };
        self.files().iter().enumerate().filter_map(row).collect()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, _: usize) -> String {
        match &self.loaded {
            None => "reading\u{2026}".to_owned(),
            Some(Err(error)) => error.clone(),
            Some(Ok(listing)) if listing.files.is_empty() => {
                format!(
                    "{} has no configuration file that qd knows and your account can read",
                    listing.name
                )
            }
            Some(Ok(listing)) => no_match_text(listing.files.len() as u64),
        }
    }

    fn detail(&self, width: u16, cx: &Context) -> Option<Detail> {
        let file = self.selected(cx)?;
        let (state, lines) = self.describe(file, cx);
        let count = cx.rows().len();
        let mut rest = if state.is_empty() { state } else { format!(", {state}") };
        if count > 1 && self.list_height(self.size.rows, cx) == 0 {
            rest = format!("{rest} \u{b7} {} of {count}", cx.selected_index() + 1);
        }
        let fits = qd_ui::width(&file.path) + qd_ui::width(&rest) <= usize::from(width);
        let name = if fits { file.path.as_str() } else { file.name() };
        Some(Detail::new(format!("{name}{rest}"), lines))
    }

    fn detail_version(&self, _: &Context) -> Option<u64> {
        Some(self.version)
    }

    fn row_filter(&self, cx: &Context) -> Option<String> {
        Some(format!("file:{}", format::filter_value(&self.selected(cx)?.path)))
    }

    fn status(&self, cx: &Context) -> String {
        let files = self.files();
        if let Some(search) = &self.search {
            return format::filter_status(&search.text, cx.rows().len() as u64, files.len() as u64);
        }
        let Some(newest) = files.first() else {
            return if matches!(self.loaded, Some(Ok(_))) {
                "no files"
            } else {
                ""
            }
            .to_owned();
        };
        match (newest.comparisons.first(), newest.changed_at) {
            (Some(last), Some(time)) => format!("{} {} {}", newest.name(), diff_size(&last.diff), when(time)),
            (None, Some(time)) => format!(
                "{}, last changed {}",
                format::plural(files.len() as u64, "file"),
                when(time)
            ),
            (_, None) => format::plural(files.len() as u64, "file"),
        }
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        None
    }
}

impl FilterHooks for FilesView {
    fn filter(&self, _: usize) -> Option<String> {
        Some(
            self.search
                .as_ref()
                .map(|search| search.text.clone())
                .unwrap_or_default(),
        )
    }

    fn set_filter(&mut self, text: &str, _: &mut Context) -> Result<(), InputError> {
        let schema =
            Schema::empty()
                .with("file", FieldType::Text, "the path")
                .with("text", FieldType::Text, "the line");
        let mut search = Search {
            text: text.trim().to_owned(),
            filter: Filter::checked(text, &schema, &qd_kit::now())?,
            matches: Vec::new(),
        };
        if !search.text.is_empty() {
            search.run(self.files());
        }
        self.search = Some(search).filter(|search| !search.text.is_empty());
        self.version += 1;
        Ok(())
    }

    fn ignores_filter_order(&self) -> bool {
        true
    }

    fn filter_help(&self, _: usize) -> &'static str {
        "searches the lines: listen, \"proxy_pass http\", /80\\d\\d/, file:sites"
    }
}

impl OverviewHooks for FilesView {
    fn notices(&self) -> Vec<String> {
        let blocker = self.loaded.as_ref().and_then(|_| self.watch.blocker());
        let mut notices =
            Vec::from_iter(blocker.map(|reason| format!("No earlier versions are kept, because {reason}.")));
        if matches!(&self.loaded, Some(Ok(listing)) if listing.has_untracked) {
            notices.push(format!(
                "Some of its files are not tracked: a session tracks {MAX_TRACKED_FILES} in all."
            ));
        }
        notices
    }

    fn draw_around_table(&self, _: &mut Canvas<'_>, area: Rect, cx: &Context) -> Option<TableAreas> {
        let height = self.list_height(area.h, cx);
        let table = Rect::new(area.x, area.y, area.w, height);
        Some(TableAreas::new(
            table,
            Rect::new(area.x, area.y + height, area.w, area.h - height),
        ))
    }
}

impl SessionHooks for FilesView {
    fn resize(&mut self, size: Size) {
        self.version += u64::from(size != self.size);
        self.size = size;
    }
}
