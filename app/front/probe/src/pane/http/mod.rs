//! The HTTP probe: the requests of a running process, in the proxy's flow list.

mod feed;
mod rows;

use std::{sync::Arc, time::Duration};

use qd_core::{Handle, Record, Timestamp, Value};
use qd_flows::{FlowAction, FlowBrowser, FlowItem, FlowView, RowFormat, rates, selected_flow, summary_line};
use qd_kit::{
    ActionSpec, Chart, Choice, Context, Detail, DialogHooks, FilterHooks, InputError, Line, OverviewHooks, Row,
    RowHooks, RowSource, Tab, TimeHooks, Unit, View, ViewHooks,
    format::{count, filter_value, plural},
    guard::Access,
    line,
};
use qd_mux::PaneSpec;
use qd_pane::{
    Export, OpenContext, Pane, RecordingHooks, Refused, RootViewHooks, SearchHooks, SessionHooks, SessionLinks, option,
};
use qd_probe::Phase;
use qd_probe_http::Stats;
use qd_tty::Size;
use qd_ui::Role;

use super::child::{ChildAction, ProbeChild, budget_argument};
use crate::{
    protocols::{ProtocolCounts, ProtocolName, unlisted},
    request,
};
use feed::Feed;
use rows::{ERRORS, PATHS};

const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// The time until a request has left the rate in the tab bar.
const RATE_SECONDS: u16 = 4;
/// A request that has been pending for this long gets a banner.
const SLOW_REQUEST_AGE: Duration = Duration::from_secs(2);

#[derive(Clone)]
enum Action {
    Flow(FlowAction),
    Child(ChildAction),
    CopyStatement,
}

impl From<FlowAction> for Action {
    fn from(action: FlowAction) -> Self {
        Self::Flow(action)
    }
}

struct HttpView {
    child: ProbeChild,
    feed: Arc<Feed>,
    flows: FlowBrowser,
    tabs: Vec<Tab>,
    has_tls: bool,
}

pub(super) fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let has_tls = match option(spec, "tls") {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => return Err(format!("invalid `tls` option `{other}`: expected true or false").into()),
    };
    let mut arguments = Vec::from_iter(option(spec, "port").map(|port| format!("--port={port}")));
    arguments.extend(has_tls.then(|| "--tls".to_owned()));
    arguments.extend(budget_argument(spec)?);
    let names = option(spec, "protocol").unwrap_or("all");
    let names = ProtocolName::from_option(names).ok_or_else(|| {
        let expected = "all, http, http1, http2, grpc, postgres, mysql, redis, tls or unknown";
        Refused(format!("invalid `protocol` option `{names}`: expected {expected}"))
    })?;
    let clock = Arc::clone(context.outlet.bus().clock());
    let feed = Arc::new(Feed::new(
        context.outlet.source().clone(),
        clock,
        ProtocolName::expand(&names),
    ));
    let receiver = Arc::clone(&feed);
    let format: RowFormat = (rows::COLUMNS, rows::row);
    let view = HttpView {
        child: ProbeChild::start(context, spec, "http", arguments, move |line| receiver.receive(line))?,
        flows: FlowBrowser::new(feed.store.clone(), context.runtime, [ERRORS, PATHS], [format; 2])
            .with_schema(request::schema()),
        feed,
        tabs: rows::tabs(),
        has_tls,
    };
    let mut pane = context.pane(view, spec)?;
    FlowBrowser::initialize(&mut pane.cx);
    Ok(Box::new(pane))
}

impl HttpView {
    fn stats(&self) -> Stats {
        self.feed.stats.lock().clone().unwrap_or_default()
    }

    fn is_attached(&self) -> bool {
        self.child.state().phase == Phase::Attached
    }

    /// Returns why HTTPS may be missing, or which library is traced.
    fn tls_text(&self) -> String {
        match self.stats().tls_libraries.as_slice() {
            _ if !self.has_tls => {
                "TLS is only timed; decoding OpenSSL needs the option tls=true: qd probe http --tls".to_owned()
            }
            [] => "The process has not loaded OpenSSL so far".to_owned(),
            libraries => format!("Decoding TLS in {}", libraries.join(", ")),
        }
    }
}

impl FlowView for HttpView {
    fn flow_item(item: &FlowItem) -> Option<&FlowItem> {
        Some(item)
    }
}

impl View for HttpView {
    type Item = FlowItem;
    type Action = Action;
    const KIND: &'static str = "probe";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().time().overview().dialog();

    fn title(&self, _: &Context<Self>) -> String {
        self.child.title("http")
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn engine(&self) -> Option<&dyn Handle> {
        self.child.engine()
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let mut all = self.flows.list_actions(cx);
        if selected_flow(cx).is_none_or(|flow| flow.is_http()) {
            all.extend(FlowBrowser::content_actions(cx));
        } else {
            all.push(
                ActionSpec::new("y s", "copy the statement", Action::CopyStatement)
                    .short("statement")
                    .hint("copy"),
            );
        }
        all.push(FlowBrowser::path_action(cx));
        all.extend(self.flows.invert_action());
        all.extend(self.child.actions(Action::Child));
        all
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Flow(action) => action.access(),
            Action::Child(_) | Action::CopyStatement => Access::Read,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        match action {
            Action::Flow(action) => {
                let endpoint = selected_flow(cx).map(|flow| flow.record().endpoint.clone());
                // curl's --unix-socket takes no abstract name.
                let endpoint = endpoint.filter(|address| !address.is_empty() && !address.starts_with("unix:@"));
                self.flows.run(action, endpoint.as_deref(), cx)?;
            }
            Action::CopyStatement => {
                let statement = selected_flow(cx).ok_or("no row is selected")?.record().path.clone();
                super::copy(&statement, cx);
            }
            Action::Child(action) => self.child.perform(action, cx)?,
        }
        Ok(())
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        self.flows.update(cx);
        self.flows.fit_columns(&mut self.tabs, false, cx);
        if self.is_attached() && self.stats().pending > 0 || self.feed.requests.series.is_active(RATE_SECONDS) {
            cx.redraw_in(REDRAW_INTERVAL);
        }
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        self.flows.back(cx)
    }

    fn rows(&self, _: usize) -> Vec<Row<FlowItem>> {
        self.flows.path_rows()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.flows.paths_version())
    }

    fn selection_changed(&mut self, cx: &mut Context<Self>) {
        self.flows.selection_changed(cx);
        self.flows.fit_columns(&mut self.tabs, false, cx);
    }

    fn empty_text(&self, tab: usize) -> String {
        if self.feed.requests.total() == 0 {
            let unseen = "Not seen: HTTP/3 and io_uring";
            let waiting = format!("No request yet. {unseen}. {}", self.tls_text());
            return self.child.empty_text(&waiting);
        }
        match self.flows.empty_text(tab) {
            Some(text) => text,
            None if tab == ERRORS => "no failed requests".to_owned(),
            None => "no requests".to_owned(),
        }
    }

    fn detail(&self, width: u16, cx: &Context<Self>) -> Option<Detail> {
        let mut detail = self.flows.detail(width, cx)?;
        if selected_flow(cx).is_some_and(|flow| !flow.is_http()) {
            // The first line is the statement, which the list has had to cut.
            let text = &detail.lines.first()?.first()?.0;
            let rows = qd_ui::wrap(text, width.into());
            let rows = Vec::from_iter(rows.into_iter().map(|range| line(&text[range], Role::Text)));
            detail.lines.splice(..1, rows);
        }
        Some(detail)
    }

    fn detail_version(&self, cx: &Context<Self>) -> Option<u64> {
        self.flows.detail_version(cx)
    }

    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        match selected_flow(cx).filter(|flow| !flow.is_http()) {
            Some(flow) => Some(format!("path:{}", filter_value(&flow.record().path))),
            None => cx.selected()?.filter(),
        }
    }

    fn status(&self, cx: &Context<Self>) -> String {
        let cost = self.child.overhead().map(|overhead| format!(" {}", overhead.status()));
        let cost = cost.unwrap_or_default();
        match self.stats().lost_requests {
            _ if !self.is_attached() => self.child.status(),
            0 => self.flows.frame_status(&cost, cx),
            lost => self.flows.frame_status(&format!(" {} lost{cost}", count(lost)), cx),
        }
    }

    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        if let Some(summary) = self.flows.summary(cx.tab(), []) {
            return Some(summary);
        }
        let Some(stats) = self.feed.stats.lock().clone() else {
            return Some(Vec::new());
        };
        let (total, stored) = (self.feed.requests.total(), self.feed.store.counts().stored);
        let noun = if self.child.has_sampled() {
            "sampled request"
        } else {
            "request"
        };
        let text = format!("{}, {} lost", plural(total, noun), count(stats.lost_requests));
        let errors = self.feed.errors.total();
        let counts = [
            (errors, if errors == 1 { "error" } else { "errors" }),
            (stats.pending, "pending"),
            (if total > stored { stored } else { 0 }, "newest stored"),
        ];
        Some(summary_line(text, &counts, stats.lost_requests > 0))
    }
}

impl RowHooks for HttpView {
    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<FlowItem>> {
        self.flows.row_source(tab)
    }
}

impl FilterHooks for HttpView {
    fn filter(&self, _: usize) -> Option<String> {
        Some(self.flows.filter().to_owned())
    }

    fn ignores_filter_order(&self) -> bool {
        true
    }

    fn set_filter(&mut self, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        self.flows.set_filter(text)
    }

    fn complete_filter(&self, text: &str, _: &Context<Self>) -> Vec<Choice> {
        self.flows.complete_filter(text)
    }

    fn filter_help(&self, _: usize) -> &'static str {
        FlowBrowser::FILTER_HELP
    }
}

impl TimeHooks for HttpView {
    fn time_changed(&mut self, at: Option<Timestamp>, cx: &mut Context<Self>) {
        self.flows.time_changed(at, cx);
    }
}

impl OverviewHooks for HttpView {
    fn metrics(&self, _: &Context<Self>) -> Vec<String> {
        if !self.is_attached() {
            return Vec::new();
        }
        let rates = rates(&self.feed.requests.series, &self.feed.errors.series);
        let is_sampling = self.child.overhead().is_some_and(|overhead| overhead.is_sampling());
        let mark = if is_sampling { " sampled" } else { "" };
        rates.into_iter().map(|rate| rate + mark).collect()
    }

    fn overview(&self, _: Size, cx: &Context<Self>) -> Vec<Line> {
        self.flows.overview(cx.main_tab())
    }

    fn banners(&self) -> Vec<Line> {
        let stats = self.stats();
        let mut lines = self.child.banners(self.feed.requests.total() > 0);
        lines.extend(stats.losses().map(|text| line(text, Role::TextWarn)));
        if let Some(request) = stats.oldest_pending.as_ref().filter(|_| self.is_attached()) {
            let nanos = qd_kit::now().at.0.saturating_sub(request.started.0);
            let age = Duration::from_nanos(u64::try_from(nanos).unwrap_or(0));
            if age >= SLOW_REQUEST_AGE {
                let text = format!("pending for {} s: {} {}", age.as_secs(), request.method, request.path);
                lines.push(line(qd_os::text::escape_line(&text), Role::TextWarn));
            }
        }
        let hint = if stats.tls_connections > 0 && !self.has_tls {
            " \u{b7} try qd probe http --tls"
        } else {
            ""
        };
        lines.extend(stats.undecoded().map(|text| line(text + hint, Role::TextInfo)));
        let unlisted = unlisted(&self.feed.unlisted.lock(), &ProtocolCounts::new());
        lines.extend(unlisted.map(|text| line(text, Role::TextInfo)));
        lines
    }

    fn charts(&self, cx: &Context<Self>) -> Vec<Chart> {
        if self.feed.requests.total() == 0 || cx.main_tab() == PATHS {
            return Vec::new();
        }
        let (requests, errors) = if self.child.has_sampled() {
            ("sampled requests/s", "sampled errors/s")
        } else {
            ("requests/s", "errors/s")
        };
        vec![
            Chart::new(requests, Unit::Number, Role::TextInfo, &self.feed.requests.series),
            Chart::new("slowest", Unit::Seconds, Role::TextWarn, &self.feed.latency),
            Chart::new(errors, Unit::Number, Role::Http5xx, &self.feed.errors.series),
        ]
    }
}

impl DialogHooks for HttpView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        match action {
            Action::Flow(action) => Ok(self.flows.submit(action, text.trim(), cx).map_err(String::from)?),
            Action::Child(_) | Action::CopyStatement => Ok(()),
        }
    }

    fn complete(&self, action: &Action, text: &str) -> Vec<Choice> {
        match action {
            Action::Flow(action) => action.complete(text),
            Action::Child(_) | Action::CopyStatement => Vec::new(),
        }
    }
}

impl SessionHooks for HttpView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.search().recording().root_view();

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        match record.get("flow") {
            Some(Value::Uint(id)) => self.flows.reveal(*id, record.wall(), cx),
            _ => Ok(()),
        }
    }
}

impl SearchHooks for HttpView {
    fn source(&mut self, pane: qd_mux::PaneId, _: &str) -> Option<Arc<dyn qd_search_source::Source>> {
        Some(self.flows.search_source(pane))
    }

    fn go_to(&mut self, part: Option<u32>, line: u64, cx: &mut Context<Self>) -> Result<(), Refused> {
        self.flows.go_to(part, line, cx)
    }
}

impl RecordingHooks for HttpView {
    fn har(&self, from: Timestamp, to: Timestamp) -> Option<Export> {
        Some(self.flows.har(from, to))
    }
}

impl RootViewHooks for HttpView {
    fn root_view_changed(&mut self, _: &mut qd_kit::Context<Self>) -> Result<(), Refused> {
        self.child.root_view_changed()
    }
}
