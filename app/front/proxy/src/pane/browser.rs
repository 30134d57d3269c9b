//! The flow lists with their details, filter and exports, for every pane that shows HTTP flows.

use std::{path::PathBuf, sync::Arc};

use qd_core::Timestamp;
use qd_kit::{
    ActionSpec, Choice, Context, Detail, FilterPrompt, InputError, Line, Prompt, Row, Tab, View,
    format::{self, count, plural},
    line,
};
use qd_pane::{Export, PaneEvent, Refused};
use qd_proxy::{
    ErrorView,
    export::{har_entry, har_file},
    telemetry::tilde::is_tilde,
};
use qd_ui::Role;

use super::{
    detail, diff, errors,
    export::{self, CopyFormat},
    flow_list::{FlowList, FlowLists, RowFormat},
    paths::PathTable,
    rows::{Item, LIVE},
    store::{FlowRecord, FlowStore, StoredFlow},
};

const MAX_MARKS: usize = 200;

/// An action that needs nothing but the stored flows.
#[derive(Clone)]
pub(crate) enum FlowAction {
    Mark,
    Comment,
    CommentOn(Arc<StoredFlow>),
    Copy(CopyFormat),
    NextBodyFormat,
    Diff,
    Save,
    InvertTildeFilter,
    /// Lists the flows of the selected path, route, endpoint or connection.
    ShowFlows,
}

/// A view whose first tab lists flows.
pub(crate) trait FlowView: View<Item = Item, Action: From<FlowAction>> {}

impl<V: View<Item = Item, Action: From<FlowAction>>> FlowView for V {}

pub(crate) fn selected_flow<V: FlowView>(cx: &Context<V>) -> Option<&Arc<StoredFlow>> {
    match cx.selected()? {
        Item::Flow(flow) => Some(flow),
        _ => None,
    }
}

/// The tab and the filter to which Esc returns from the flows of a row.
struct ReturnPoint {
    tab: usize,
    filter: String,
}

/// The state behind a pane's Live, Errors and Paths tabs.
pub(crate) struct FlowBrowser {
    pub(super) store: FlowStore,
    pub(super) lists: FlowLists,
    pub(super) marks: Vec<Arc<StoredFlow>>,
    paths: PathTable,
    errors_tab: usize,
    paths_tab: usize,
    return_point: Option<ReturnPoint>,
    /// The number of rebuilds of the lists when their columns were last reset.
    columns_rebuilds: u64,
    have_columns_changed: bool,
    /// The detail section whose body format the user chose, and that format.
    body_format: Option<(usize, qd_proxy_content::Kind)>,
    detail_version: u64,
    runtime: tokio::runtime::Handle,
}

impl FlowBrowser {
    pub(crate) const FILTER_HELP: &str =
        "status:>=500 path:/api/* header.x:y -word \u{b7} ~m POST & ~c 500 \u{b7} Tab completes";

    /// Creates the lists of `store`. `formats` are those of Live and Errors.
    pub(crate) fn new(
        store: FlowStore,
        runtime: &tokio::runtime::Handle,
        [errors_tab, paths_tab]: [usize; 2],
        formats: [RowFormat; 2],
    ) -> Self {
        Self {
            lists: FlowLists::new(store.clone(), runtime.clone(), formats),
            store,
            marks: Vec::new(),
            paths: PathTable::default(),
            errors_tab,
            paths_tab,
            return_point: None,
            columns_rebuilds: 0,
            have_columns_changed: true,
            body_format: None,
            detail_version: 0,
            runtime: runtime.clone(),
        }
    }

    /// Replaces the proxy's filter fields, for flows that have more.
    pub(crate) fn with_schema(mut self, schema: qd_core::Schema) -> Self {
        self.lists.schema = schema;
        self
    }

    pub(crate) fn list(&self, tab: usize) -> Option<&FlowList> {
        match tab {
            LIVE => Some(&self.lists.live),
            _ if tab == self.errors_tab => Some(&self.lists.errors),
            _ => None,
        }
    }

    /// Returns whether the flow filter applies to a tab.
    pub(super) fn is_filtered(&self, tab: usize) -> bool {
        tab == self.paths_tab || self.list(tab).is_some()
    }

    pub(crate) fn path_rows(&self) -> Vec<Row<Item>> {
        self.paths.rows()
    }

    pub(crate) fn paths_version(&self) -> u64 {
        self.paths.version
    }

    /// Hides and shows the columns of the lists in `tabs`, to suit the rows that will be drawn.
    pub(crate) fn fit_columns<V: FlowView>(&mut self, tabs: &mut [Tab], has_cache: bool, cx: &Context<V>) {
        let (rebuilds, _) = self.lists.version();
        // Each key in the filter prompt rebuilds the lists.
        let is_reset = !cx.has_dialog() && std::mem::replace(&mut self.columns_rebuilds, rebuilds) != rebuilds;
        let have_changed = std::mem::take(&mut self.have_columns_changed) || is_reset;
        for (tab, list) in [(LIVE, &mut self.lists.live), (self.errors_tab, &mut self.lists.errors)] {
            if is_reset {
                list.columns.reset();
            }
            let selected = cx.selected_row().filter(|_| tab == cx.tab() && !cx.is_following(tab));
            let is_new = tab == cx.main_tab() && list.observe_columns(selected.map(|row| row.key.as_str()));
            if let Some(tab) = tabs.get_mut(tab).filter(|_| is_new || have_changed) {
                tab.set_columns(list.columns.columns(has_cache));
            }
        }
    }

    /// Makes the next [`FlowBrowser::fit_columns`] set all columns, after the tabs were replaced.
    pub(super) fn invalidate_columns(&mut self) {
        self.have_columns_changed = true;
    }

    /// Returns the line below a list, which has the values of its hidden columns.
    pub(crate) fn overview(&self, tab: usize) -> Vec<Line> {
        let list = self.list(tab).filter(|list| !list.finished.is_empty());
        Vec::from_iter(list.and_then(|list| list.columns.constants()))
    }

    /// Returns the status line of Paths, of Errors, or of the flows of one path. `engine` has the proxy's own errors.
    pub(crate) fn summary(&self, tab: usize, engine: &[ErrorView]) -> Option<Line> {
        let text = if tab == self.paths_tab {
            self.paths.summary()?
        } else if let Some(path) = &self.lists.path {
            let noun = if tab == LIVE { "request" } else { "row" };
            let listed = plural(self.list(tab)?.finished.len() as u64, noun);
            format!("{path}: {listed} \u{b7} Esc returns to Paths")
        } else if tab == self.errors_tab {
            self.store
                .read(|state| errors::summary(&state.causes, &state.covered_causes, engine))?
        } else {
            return None;
        };
        Some(line(text, Role::TextDim))
    }

    fn show_flows<V: FlowView>(&mut self, cx: &mut Context<V>) -> Result<(), String> {
        let (tab, filter) = (cx.main_tab(), self.filter().to_owned());
        match cx.selected().ok_or("no row is selected")? {
            Item::Path(path) => self.lists.set_path(Some(path.key.clone())),
            item => {
                let filter = item.filter().ok_or("a local connection has no address to filter by")?;
                self.set_filter(&filter).map_err(|error| error.message)?;
            }
        }
        self.return_point = Some(ReturnPoint { tab, filter });
        cx.show_tab(LIVE);
        cx.follow(LIVE);
        Ok(())
    }

    /// Returns from the flows of a row to that row. Returns false if the list was not opened from one.
    pub(crate) fn back<V: FlowView>(&mut self, cx: &mut Context<V>) -> bool {
        let Some(ReturnPoint { tab, filter }) = self.return_point.take() else {
            return false;
        };
        self.lists.set_path(None);
        if filter != self.filter() {
            // It was valid before.
            drop(self.set_filter(&filter));
        }
        cx.show_tab(tab);
        true
    }

    fn forget_return_point(&mut self) {
        self.return_point = None;
        self.lists.set_path(None);
    }

    pub(crate) fn filter(&self) -> &str {
        &self.lists.filter_text
    }

    pub(crate) fn set_filter(&mut self, text: &str) -> Result<(), InputError> {
        self.lists.set_filter(text)
    }

    pub(crate) fn complete_filter(&self, text: &str) -> Vec<Choice> {
        if is_tilde(text) {
            return Vec::new();
        }
        // The listed flows are already narrowed by the unfinished term.
        FilterPrompt::complete(
            text,
            &self.lists.schema,
            self.store.flows().iter().rev().map(|flow| &**flow),
        )
    }

    pub(crate) fn update<V: FlowView>(&mut self, cx: &mut Context<V>) {
        // The dialog may be the filter prompt, whose first key should not wait for the records.
        let is_filtering = !self.lists.filter_text.is_empty()
            || self.lists.path.is_some()
            || self.is_filtered(cx.tab()) && cx.has_dialog();
        self.store.set_eager(&self.runtime, is_filtering);
        if let Some(seq) = self.lists.update(selected_flow(cx).filter(|_| !cx.is_following(LIVE))) {
            cx.select(seq.to_string());
        }
        let is_evicted = self
            .list(cx.tab())
            .zip(selected_flow(cx))
            .is_some_and(|(list, flow)| list.has_evicted(flow));
        if is_evicted && cx.is_detail_open() {
            cx.close_detail();
            cx.error("the flow is no longer stored");
        }
        if cx.main_tab() == self.paths_tab {
            let (flows, version) = (&self.lists.live.finished, self.lists.version());
            if let Some(delay) = self.paths.update(flows, version, &self.runtime) {
                cx.redraw_in(delay);
            }
        }
    }

    pub(crate) fn time_changed<V: FlowView>(&self, at: Option<Timestamp>, cx: &mut Context<V>) {
        let Some(at) = at else {
            // Open details keep their flow.
            if !cx.is_detail_open() {
                cx.follow(LIVE);
            }
            return;
        };
        let flows = &self.lists.live.finished;
        let flow = flows
            .iter()
            .rev()
            .find(|flow| flow.record().started <= at)
            .or(flows.front());
        cx.show_tab(LIVE);
        cx.select(flow.map_or(0, |flow| flow.seq).to_string());
    }

    /// Makes the details open on the response, with long lines wrapped.
    pub(crate) fn initialize<V: FlowView>(cx: &mut Context<V>) {
        (cx.detail.section, cx.detail.is_wrapped) = (detail::RESPONSE, true);
    }

    pub(crate) fn selection_changed<V: FlowView>(&mut self, cx: &mut Context<V>) {
        if self.list(cx.main_tab()).is_none() {
            self.forget_return_point();
        }
        let is_missing =
            cx.detail.section == detail::FETCHES && selected_flow(cx).is_none_or(|flow| flow.fetches().is_empty());
        if !cx.is_detail_open() || is_missing {
            cx.detail.section = detail::RESPONSE;
        }
        self.body_format
            .take_if(|(section, _)| !cx.is_detail_open() || *section != cx.detail.section);
    }

    pub(crate) fn detail<V: FlowView>(&self, width: u16, cx: &Context<V>) -> Option<Detail> {
        if let Item::Path(path) = cx.selected()? {
            return Some(path.detail());
        }
        let format = self.body_format.map(|(_, kind)| kind);
        Some(detail::build(selected_flow(cx)?, cx.detail.section, format, width))
    }

    pub(crate) fn detail_version<V: FlowView>(&self, cx: &Context<V>) -> Option<u64> {
        let flow = selected_flow(cx)?;
        // A fetch may outlast its request.
        let running = flow.fetches().iter().filter(|fetch| fetch.running().is_some()).count() as u64;
        Some((running << 48) + self.detail_version + flow.running().map_or(0, |_| self.lists.running_version))
    }

    /// Returns the text for the pane's frame. `lost` is inserted after the number of flows.
    pub(crate) fn frame_status<V: FlowView>(&self, lost: &str, cx: &Context<V>) -> String {
        let total = self.store.total();
        let path = self.lists.path.as_ref().map(ToString::to_string).unwrap_or_default();
        let flows = match format!("{path} {}", self.filter()).trim() {
            "" => count(total),
            filter => format::filter_status(filter, self.lists.live.finished.len() as u64, total),
        };
        let tab = if cx.main_tab() == self.errors_tab {
            self.errors_tab
        } else {
            LIVE
        };
        let mode = if cx.is_following(tab) {
            "\u{25cf}follow"
        } else {
            "paused"
        };
        format!("{flows}{lost} {mode}")
    }

    /// Returns the text of an empty tab, if a filter, a path or an unfinished ranking is the reason.
    pub(crate) fn empty_text(&self, tab: usize) -> Option<String> {
        if tab == self.paths_tab && self.paths.is_pending() && !self.lists.live.finished.is_empty() {
            return Some("ranking the requests\u{2026}".to_owned());
        }
        if self.list(tab).is_some() && self.lists.path.is_some() {
            return Some("no stored request of this path matches \u{b7} Esc returns to Paths".to_owned());
        }
        if !self.is_filtered(tab) || self.filter().is_empty() {
            return None;
        }
        let stored = self.store.read(|state| {
            if tab != self.errors_tab {
                state.flows.len()
            } else {
                state.errors.len()
            }
        });
        Some(format!(
            "0 of {} match the filter \u{b7} Esc clears it",
            format::grouped(stored as u64)
        ))
    }

    /// Returns the actions that mark, compare and save flows.
    pub(crate) fn list_actions<V: FlowView>(&self, cx: &Context<V>) -> Vec<ActionSpec<V::Action>> {
        let spec = |keys, label, action: FlowAction| ActionSpec::new(keys, label, V::Action::from(action));
        vec![
            on_finished(spec("Space", "mark or unmark the flow", FlowAction::Mark), cx),
            on_finished(spec("#", "comment on the flow\u{2026}", FlowAction::Comment), cx),
            spec("=", "compare the two marked flows", FlowAction::Diff).require(
                self.marks.len() == 2,
                &format!("mark two flows with Space ({} marked)", self.marks.len()),
            ),
            spec("", "save the listed flows as HAR\u{2026}", FlowAction::Save)
                .require(!self.lists.live.finished.is_empty(), "no flows are listed"),
        ]
    }

    /// Returns the actions that copy the selected flow and change the format of its body.
    pub(crate) fn content_actions<V: FlowView>(cx: &Context<V>) -> Vec<ActionSpec<V::Action>> {
        let spec = |keys, label, action: FlowAction| on_flow(ActionSpec::new(keys, label, V::Action::from(action)), cx);
        let copy = |keys, label, short, format| spec(keys, label, FlowAction::Copy(format)).short(short);
        let has_body = selected_flow(cx).is_some_and(|flow| !flow.record().response.body.is_empty());
        let shows_body = cx.is_detail_open() && cx.detail.section <= detail::RESPONSE;
        vec![
            copy("y c", "copy as a curl command", "curl", CopyFormat::Curl).hint("copy"),
            copy("y h", "copy as HAR", "HAR", CopyFormat::Har),
            copy("y r", "copy the raw request and response", "raw", CopyFormat::Raw),
            copy("y b", "copy the response body", "body", CopyFormat::Body).require(has_body, "no body was captured"),
            copy("y u", "copy the URL", "URL", CopyFormat::Url),
            spec("v", "show the body in the next format", FlowAction::NextBodyFormat)
                .hint("format")
                .require(shows_body, "open the request or the response first"),
        ]
    }

    /// Returns the action that lists the requests of the selected path.
    pub(crate) fn path_action<V: FlowView>(cx: &Context<V>) -> ActionSpec<V::Action> {
        ActionSpec::new(
            "Enter",
            "show the path's requests",
            V::Action::from(FlowAction::ShowFlows),
        )
        .hint("requests")
        .require(matches!(cx.selected(), Some(Item::Path(_))), "select a row of Paths")
    }

    /// Returns a replacement for the kit's action, which cannot invert a filter in mitmproxy's syntax.
    pub(crate) fn invert_action<A: From<FlowAction>>(&self) -> Option<ActionSpec<A>> {
        is_tilde(self.filter()).then(|| ActionSpec::new("!", "invert the filter", FlowAction::InvertTildeFilter.into()))
    }

    /// Runs an action. `listener` is the address that accepted the selected flow, if known.
    pub(crate) fn run<V: FlowView>(
        &mut self,
        action: FlowAction,
        listener: Option<&str>,
        cx: &mut Context<V>,
    ) -> Result<(), String> {
        let selected = selected_flow(cx).cloned().ok_or("no row is selected");
        match action {
            FlowAction::Diff => {
                if let [first, second] = self.marks.as_slice() {
                    cx.show_page("diff of the marked flows", diff::lines(first, second));
                }
            }
            FlowAction::Save => cx.prompt(
                Prompt::new("save flows to: ", "flows.har", "a new HAR file; secrets are redacted"),
                action.into(),
            ),
            FlowAction::InvertTildeFilter => cx.set_filter(format!("!({})", self.filter())),
            FlowAction::ShowFlows => self.show_flows(cx)?,
            FlowAction::Mark => self.toggle_mark(&*selected?)?,
            FlowAction::Comment => {
                let flow = selected?;
                let comment = &flow.record().notes.comment;
                let prompt = Prompt::new("comment: ", comment, "an empty text removes the comment");
                cx.prompt(prompt, FlowAction::CommentOn(flow).into());
            }
            FlowAction::Copy(format) => {
                let copied = export::copy(&*selected?, format, listener)?;
                match copied.warning {
                    Some(warning) => cx.error(warning),
                    None if copied.redactions > 0 => cx.info(qd_redact::summary(copied.redactions)),
                    None => {}
                }
                cx.emit(PaneEvent::Copied(copied.text));
            }
            FlowAction::NextBodyFormat => {
                let kind = detail::next_format(&*selected?, cx.detail.section, self.body_format.map(|(_, kind)| kind));
                (self.body_format, self.detail_version) = (Some((cx.detail.section, kind)), self.detail_version + 1);
                cx.detail.scroll_to_line(0);
                cx.info(format!("showing the body as {}", kind.name()));
            }
            FlowAction::CommentOn(_) => {}
        }
        Ok(())
    }

    /// Runs an action with the text of its prompt.
    pub(crate) fn submit<V: FlowView>(
        &mut self,
        action: &FlowAction,
        text: &str,
        cx: &mut Context<V>,
    ) -> Result<(), String> {
        match action {
            FlowAction::CommentOn(flow) => {
                self.annotate(flow, |record| text.clone_into(&mut record.notes.comment))?;
            }
            FlowAction::Save => cx.info(self.save(text)?),
            _ => {}
        }
        Ok(())
    }

    fn annotate(&mut self, flow: &StoredFlow, change: impl FnOnce(&mut FlowRecord)) -> Result<Arc<StoredFlow>, String> {
        let new = self
            .store
            .annotate(flow.seq, change)
            .ok_or("the flow is no longer stored")?;
        self.lists.replace(&new);
        self.detail_version += 1;
        Ok(new)
    }

    fn toggle_mark(&mut self, flow: &StoredFlow) -> Result<(), String> {
        let was_marked = self.marks.iter().any(|mark| mark.seq == flow.seq);
        self.marks.retain(|mark| mark.seq != flow.seq);
        if self.marks.len() >= MAX_MARKS {
            return Err(format!("cannot mark more than {MAX_MARKS} flows"));
        }
        let new = self.annotate(flow, |record| record.notes.marked = !was_marked)?;
        self.marks.extend((!was_marked).then_some(new));
        Ok(())
    }

    fn save(&self, text: &str) -> Result<String, String> {
        let (path, flows) = (file_path(text)?, &self.lists.live.finished);
        let failure = |error: &dyn std::fmt::Display| format!("cannot write {}: {error}", path.display());
        qd_os::blocking::check_responds(&path).map_err(|error| failure(&error))?;
        if path.exists() {
            return Err(failure(&"the file already exists"));
        }
        let records = flows.iter().flat_map(|flow| flow.records());
        let file = har_file(records.map(|record| har_entry(&record))).map_err(|error| failure(&error))?;
        qd_os::private::write(&path, file.value).map_err(|error| failure(&error))?;
        let (redacted, flows) = (qd_redact::summary(file.count), plural(flows.len() as u64, "flow"));
        Ok(format!("{redacted}; wrote {flows} to {}", path.display()))
    }

    /// Clears the filter and opens the details of the first flow that matches.
    fn open_flow<V: FlowView>(
        &mut self,
        matches: impl Fn(&StoredFlow) -> bool,
        cx: &mut Context<V>,
    ) -> Option<Arc<StoredFlow>> {
        self.forget_return_point();
        self.lists.set_filter("").ok()?;
        let find = |tab| Some((tab, self.list(tab)?.finished.iter().find(|flow| matches(flow))?));
        let (tab, flow) = find(LIVE).or_else(|| find(self.errors_tab))?;
        cx.show_tab(tab);
        cx.select(flow.seq.to_string());
        cx.open_detail();
        cx.detail.section = detail::RESPONSE;
        Some(Arc::clone(flow))
    }

    /// Opens the flow of a record on the bus. The time is needed because IDs start again when an engine restarts.
    pub(crate) fn reveal<V: FlowView>(&mut self, id: u64, end: Timestamp, cx: &mut Context<V>) -> Result<(), Refused> {
        let missing = || Refused("the flow is no longer stored; only its record remains".to_owned());
        let is_same = |flow: &StoredFlow| flow.engine_id() == Some(id) && flow.end_time() == end;
        let matches = |flow: &StoredFlow| is_same(flow) || flow.fetches().iter().any(is_same);
        self.open_flow(matches, cx).map(drop).ok_or_else(missing)
    }

    /// Offers each flow as the redacted text of its request, response and fetches, which the search threads build.
    pub(crate) fn search_source(&self, pane: qd_mux::PaneId) -> Arc<dyn qd_search_source::Source> {
        use qd_search_source::{Kind, Text, Texts};
        let text = |flow: Arc<StoredFlow>| {
            Text::later(qd_pane::part_id(pane, search_part(&flow)), flow.title(), move || {
                let fetches = detail::plain(detail::fetches(&flow));
                let lines = [detail::request_text(&flow), detail::response_text(&flow), fetches].concat();
                (
                    (lines.join("\n") + "\n").into_bytes(),
                    (1..=lines.len() as u64).collect(),
                )
            })
        };
        Arc::new(Texts::new(
            Kind::Bodies,
            self.store.flows().into_iter().map(text).collect(),
        ))
    }

    /// Opens a search result.
    pub(crate) fn go_to<V: FlowView>(
        &mut self,
        part: Option<u32>,
        line: u64,
        cx: &mut Context<V>,
    ) -> Result<(), Refused> {
        let flow = self.open_flow(|flow| Some(search_part(flow)) == part, cx);
        let flow = flow.ok_or_else(|| Refused("the flow is no longer stored".to_owned()))?;
        let line = usize::try_from(line.saturating_sub(1)).unwrap_or(0);
        let in_response = line.checked_sub(detail::request_text(&flow).len());
        let in_fetches = in_response.and_then(|line| line.checked_sub(detail::response_text(&flow).len()));
        let (section, line) = match (in_fetches, in_response) {
            (Some(line), _) => (detail::FETCHES, line),
            (_, Some(line)) => (detail::RESPONSE, line),
            _ => (detail::REQUEST, line),
        };
        cx.detail.section = section;
        cx.detail.scroll_to_line(line);
        cx.focus_detail();
        Ok(())
    }

    pub(crate) fn har(&self, from: Timestamp, to: Timestamp) -> Export {
        let store = self.store.clone();
        Box::new(move || {
            let records = store.records();
            let file = har_file(
                records
                    .iter()
                    .filter(|flow| (from..=to).contains(&flow.started))
                    .map(har_entry),
            );
            file.map(|file| file.value.into_bytes())
                .map_err(|error| error.to_string())
        })
    }
}

fn on_flow<V: FlowView>(spec: ActionSpec<V::Action>, cx: &Context<V>) -> ActionSpec<V::Action> {
    spec.require(selected_flow(cx).is_some(), "no flow is selected")
}

/// Disables an action unless a finished flow is selected.
pub(super) fn on_finished<V: FlowView>(spec: ActionSpec<V::Action>, cx: &Context<V>) -> ActionSpec<V::Action> {
    let is_finished = selected_flow(cx).is_some_and(|flow| flow.running().is_none());
    on_flow(spec, cx).require(is_finished, "the flow has not finished")
}

/// Returns a flow's part number in search results, which wraps around.
fn search_part(flow: &StoredFlow) -> u32 {
    (flow.seq % u64::from(u32::MAX)) as u32
}

pub(super) fn file_path(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        return Err("enter a file name".to_owned());
    }
    let path = qd_os::path::expand(text);
    Ok(std::path::absolute(&path).unwrap_or(path))
}
