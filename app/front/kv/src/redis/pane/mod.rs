//! The KV pane for Redis and Valkey.

mod actions;
mod background;
mod data;
mod hooks;
mod overview;
mod repair;

use std::{path::PathBuf, sync::Arc};

use qd_kit::{
    ActionSpec, Canvas, Context, Detail, DialogHooks, Field, FieldKind, Form, InputError, Line, OverviewHooks, Row,
    Tab, TableAreas, View, ViewHooks, field, format, guard::Access, line, verbs::SelectedService,
};
use qd_kv_external::redis::{
    Activity, Address, Config, Content, EARLIER_ERRORS_RULE, Entry, Error, Report, Status, prefix_pattern,
};
use qd_kv_view::{Verdict, Writes};
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Pane, PaneTemplate, Refused, base_dir, change::ChangeLog, option, view::refused};
use qd_tty::{Rect, Size};
use qd_ui::Role;
use serde_json::Value;

use super::{PROGRAM, describe, tables};
use crate::{
    local::{self, LocalService},
    pane::value::{key_text, parse_key, render},
    recording, verdict,
};
use actions::Action;
use background::{Attachment, Request};

const TLS_FIELDS: [Field; 4] = [
    Field::new(
        "ca",
        FieldKind::Path,
        "CA certificate for TLS, for example ca.pem (default: the system's)",
    ),
    Field::new(
        "cert",
        FieldKind::Path,
        "Client certificate, for example me.pem (default: none)",
    ),
    Field::new(
        "key",
        FieldKind::Path,
        "Private key of the client certificate, for example me.key",
    ),
    Field::new(
        "server-name",
        FieldKind::Text,
        "Name in the server's certificate (default: the host)",
    ),
];

pub(crate) const TEMPLATE: PaneTemplate = PaneTemplate {
    name: "redis",
    description: "attach to Redis or Valkey",
    fields: &[
        Field::new(
            "redis",
            FieldKind::Text,
            "Any node or Sentinel, for example 10.0.0.5:6379, rediss://cache or a socket; no password",
        )
        .required(),
        Field::new(
            "user",
            FieldKind::Text,
            "ACL user (default: none); the pane asks for a password if it needs one",
        ),
        TLS_FIELDS[0],
        TLS_FIELDS[1],
        TLS_FIELDS[2],
    ],
};

/// In a lower pane, the lists need the rows more than the repairs of further problems.
const MIN_ROWS_FOR_ALL_REPAIRS: u16 = 28;

const NODES: usize = 0;
const KEYS: usize = 1;
const PREFIXES: usize = 2;
const LARGEST: usize = 3;
const FIRST_PANEL: usize = 9;
/// The tabs with their reports.
const TABS: [(&str, Option<Report>); 13] = [
    ("Nodes", None),
    ("Keys", None),
    ("Prefixes", None),
    ("Biggest", None),
    ("Slowlog", Some(Report::SlowLog)),
    ("Clients", Some(Report::Clients)),
    ("Commands", Some(Report::Commands)),
    ("Info", Some(Report::Info)),
    ("Config", Some(Report::Config)),
    ("latency events", Some(Report::Latency)),
    ("Pub/Sub channels", Some(Report::Channels)),
    ("ACL users", Some(Report::Users)),
    ("ACL log", Some(Report::Denials)),
];

fn report_of(tab: usize) -> Option<Report> {
    TABS.get(tab)?.1
}

struct RedisView {
    attachment: Attachment,
    status: Arc<Status>,
    verdict: Verdict,
    activity: Activity,
    tabs: [Tab; TABS.len()],
    rows: [Vec<Row<Value>>; TABS.len()],
    versions: [u64; TABS.len()],
    value_version: u64,
    loaded: data::Loaded,
    /// The change in progress, which returns its message.
    change: Request<String>,
    /// The node that is selected in the first tab, whose reports the others show.
    node: Option<Address>,
    db: u32,
    /// The glob of the listed keys.
    pattern: Vec<u8>,
    /// The prefix below which keys are summed.
    parent: Vec<u8>,
    delimiter: u8,
    base_dir: PathBuf,
    has_asked_login: bool,
    /// Whether the password prompt opens by itself. Otherwise it would keep a service's tab from replacing the pane.
    prompts_for_login: bool,
    service: Option<LocalService>,
    changes: ChangeLog,
    /// Whether the user has asked for values to be recorded.
    records_values: bool,
    /// The column of the slow log that has the commands.
    command_column: usize,
}

pub(crate) fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    if let Some(other) = ["etcd", "pd"].into_iter().find(|name| option(spec, name).is_some()) {
        return Err(Refused(format!("`redis` and `{other}` cannot be set together")));
    }
    let config = Config::parse(option(spec, "redis").unwrap_or_default()).map_err(refused)?;
    if config.login.password.is_some() {
        return Err("`redis` must not contain a password: the pane asks for it, or set `password-file`".into());
    }
    let is_anonymous = local::is_anonymous(spec)?;
    let value = |name: &str| match name {
        "anonymous" => is_anonymous.then(|| "true".to_owned()),
        _ => option(spec, name).map(str::to_owned),
    };
    let config = super::configure(config, &value, &base_dir(spec)).map_err(refused)?;
    let &[delimiter] = option(spec, "delimiter").unwrap_or(":").as_bytes() else {
        return Err("invalid `delimiter` value: expected one character, such as / or :".into());
    };
    let writes = match option(spec, "write") {
        None | Some("false" | "no" | "off") => Writes::Off,
        Some("true" | "yes" | "on") => Writes::On,
        Some(other) => {
            return Err(Refused(format!(
                "invalid `write` value `{other}`: expected true or false"
            )));
        }
    };
    let records_values = recording::records_values(spec)?;
    let (db, parent) = (config.db, parse_key(option(spec, "prefix").unwrap_or_default()));
    let attachment = Attachment::start(config, Arc::clone(&context.wake)).map_err(refused)?;
    attachment.client.set_writes(writes);
    let mut view = RedisView {
        status: attachment.client.status(),
        attachment,
        verdict: Verdict::default(),
        activity: Activity::default(),
        tabs: std::array::from_fn(|index| {
            let tab = Tab::table(TABS[index].0, &[]);
            if index < FIRST_PANEL { tab } else { tab.panel() }
        }),
        rows: Default::default(),
        versions: Default::default(),
        value_version: 0,
        loaded: data::Loaded::default(),
        change: Request::default(),
        node: None,
        db,
        pattern: prefix_pattern(&parent),
        parent,
        delimiter,
        base_dir: base_dir(spec),
        has_asked_login: false,
        prompts_for_login: !is_anonymous,
        service: LocalService::from_spec(spec)?,
        changes: ChangeLog::new(context),
        records_values,
        command_column: 0,
    };
    view.clear();
    Ok(Box::new(context.pane(view, spec)?))
}

fn entry_lines(entry: &Entry) -> Vec<Line> {
    let facts = describe::entry(entry).into_iter();
    let mut lines = Vec::from_iter(facts.map(|(label, text)| line(format!("{label:<6}{text}"), Role::TextDim)));
    lines.extend(describe::truncation(entry).map(|text| line(text, Role::TextWarn)));
    match &entry.content {
        Content::Bytes(bytes) => {
            let view = render(bytes, None);
            lines.extend(view.notes.into_iter().map(|note| line(note, Role::TextWarn)));
            lines.extend(view.lines.into_iter().map(|text| line(text, Role::Text)));
        }
        Content::Items(items) => lines.extend(items.iter().map(|words| {
            // Names and values alternate, and the last word is a value.
            let role = |index: usize| {
                if (words.len() - index).is_multiple_of(2) {
                    Role::TextInfo
                } else {
                    Role::Text
                }
            };
            words
                .iter()
                .enumerate()
                .map(|(index, word)| (key_text(word) + "  ", role(index)))
                .collect()
        })),
        _ => {}
    }
    lines
}

impl RedisView {
    /// Returns the verdict for the head of the first tab, without the notes that the list of errors repeats.
    fn head(&self, rows: u16) -> Verdict {
        let mut head = self.verdict.clone();
        head.problems.retain(|problem| problem.rule != EARLIER_ERRORS_RULE);
        self.offer_keys(&mut head);
        if rows < MIN_ROWS_FOR_ALL_REPAIRS {
            head.problems
                .iter_mut()
                .skip(1)
                .for_each(|problem| problem.repair.clear());
        }
        head
    }

    /// Returns whether the first tab leaves out its table, which in a compact pane is worth its rows only for several nodes.
    fn hides_nodes(&self, cx: &Context<Self>) -> bool {
        cx.is_compact() && self.status.nodes.len() <= 1
    }

    fn needs_login(&self) -> bool {
        let mut errors = self.status.nodes.iter().filter_map(qd_kv_external::redis::Node::error);
        errors.any(Error::is_login) && self.verdict.can_write != qd_kv_view::CanWrite::Yes
    }

    /// Returns the memory of the primaries, such as `12 MiB of 256 MiB`.
    fn memory_text(&self) -> Option<String> {
        let used = qd_core::Bytes(background::total(&self.status, |node| node.memory_bytes)?);
        let limit = background::total(&self.status, |node| node.maxmemory_bytes.filter(|bytes| *bytes > 0));
        Some(limit.map_or_else(
            || used.to_string(),
            |limit| format!("{used} of {}", qd_core::Bytes(limit)),
        ))
    }

    fn selected_value(&self, cx: &Context<Self>) -> Option<&Result<Option<Entry>, Error>> {
        let key = tables::get_bytes(cx.selected()?, "key")?;
        self.loaded
            .value
            .as_ref()
            .filter(|_| self.loaded.value_key == Some(key))
    }
}

impl View for RedisView {
    type Item = Value;
    type Action = Action;
    const KIND: &'static str = "kv";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.overview().dialog();

    fn title(&self, cx: &Context<Self>) -> String {
        let title = format!("kv \u{25b8} {PROGRAM} {}", self.status.seed);
        match cx.tab() {
            KEYS => format!("{title} \u{25b8} db {} {}", self.db, key_text(&self.pattern)),
            PREFIXES | LARGEST => format!("{title} \u{25b8} db {} {}*", self.db, key_text(&self.parent)),
            _ => title,
        }
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        self.list_actions(cx)
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(action.access())
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        self.run_action(action, cx).map_err(|error| error.to_string())
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        self.load(cx);
    }

    fn selected_service(&self, cx: &Context<Self>) -> Option<SelectedService> {
        // The other nodes of a deployment are other services, or on other machines.
        let is_other_node = self
            .selected_node(cx)
            .is_some_and(|node| node.address != self.status.seed);
        let service = self.service.as_ref().filter(|_| !is_other_node)?;
        Some(service.selection())
    }

    fn selection_changed(&mut self, cx: &mut Context<Self>) {
        if cx.tab() == NODES {
            self.node = self.selected_node(cx).map(|node| node.address.clone());
        }
        self.load_value(cx);
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        if self.loaded.plan.is_pending() {
            self.loaded.plan = Request::default();
            return true;
        } else if let Some(mut state) = self
            .scan_of(cx.tab())
            .map(|scan| scan.lock())
            .filter(|state| state.is_running)
        {
            (state.is_running, state.is_changed) = (false, true);
            return true;
        }
        match cx.tab() {
            KEYS if self.pattern != b"*" => (self.pattern, self.loaded.keys) = (b"*".into(), None),
            PREFIXES | LARGEST if !self.parent.is_empty() => {
                self.parent.clear();
                self.clear();
            }
            _ => return false,
        }
        true
    }

    fn rows(&self, tab: usize) -> Vec<Row<Value>> {
        self.rows[tab].clone()
    }

    fn rows_version(&self, tab: usize) -> Option<u64> {
        Some(self.versions[tab])
    }

    fn empty_text(&self, tab: usize) -> String {
        match (report_of(tab), self.scan_of(tab).map(|scan| scan.lock())) {
            _ if self.status.nodes.is_empty() => "connecting".into(),
            (Some(_), _) if self.loaded.report.is_pending() => "loading".into(),
            (Some(report), _) => self
                .loaded
                .report_warning
                .as_deref()
                .unwrap_or(tables::empty_text(report))
                .into(),
            (_, Some(state)) if state.scan.coverage.complete => {
                format!("no key matches in db {} \u{b7} B selects a database", self.db)
            }
            (_, Some(state)) => describe::coverage(&state.scan.coverage),
            _ if let Err(error) = self.status.key_nodes() => error.to_string(),
            _ => "Enter measures every key with a paced SCAN, and Esc stops it. No value is read.".into(),
        }
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        let row = cx.selected_row()?;
        let lines = match self.selected_value(cx) {
            Some(Ok(Some(entry))) => entry_lines(entry),
            Some(Ok(None)) => vec![line("the key no longer exists", Role::TextWarn)],
            Some(Err(error)) => vec![line(error.to_string(), Role::TextError)],
            None if row.item["key"].is_string() => vec![line("loading", Role::TextDim)],
            None => Vec::from_iter(row.item.as_object()?.iter().map(|(name, value)| {
                field(
                    &format!("{:<21}", name.replace('_', " ")),
                    qd_command::output::cell(value),
                )
            })),
        };
        Some(Detail::new(row.cell_text(0), lines))
    }

    fn detail_version(&self, cx: &Context<Self>) -> Option<u64> {
        Some(self.versions[cx.tab()] + self.value_version)
    }

    fn status(&self, cx: &Context<Self>) -> String {
        if !cx.is_compact() {
            return verdict::label(&self.verdict).to_owned();
        } else if self.needs_login() {
            return "needs a login".to_owned();
        }
        let mut parts = vec![verdict::marked_label(&self.verdict)];
        parts.extend(self.memory_text());
        parts.extend(self.attachment.client.allows_writes().then(|| "writes on".to_owned()));
        parts.join(" \u{b7} ")
    }

    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        if cx.is_compact() && cx.tab() == NODES {
            return None;
        }
        let (mut parts, mut role) = (Vec::new(), Role::TextDim);
        if let Some(state) = self.scan_of(cx.tab()).map(|scan| scan.lock()) {
            parts
                .extend((cx.tab() == KEYS && self.loaded.has_stale_keys).then(|| "rows from before the change".into()));
            parts.push(describe::coverage(&state.scan.coverage));
            parts.extend(
                (!state.scan.is_finished()).then(|| if state.is_running { "Esc stops" } else { "M scans more" }.into()),
            );
            role = if state.scan.coverage.complete {
                role
            } else {
                Role::TextWarn
            };
        } else if let Some((_, nodes)) = &self.loaded.report_source {
            if let Some(warning) = &self.loaded.report_warning {
                return Some(line(warning, Role::TextWarn));
            } else if let ([node], 2..) = (nodes.as_slice(), self.status.nodes.len()) {
                parts.push(format!("from {node}, as selected in tab 1"));
            }
        } else {
            parts.extend(background::total(&self.status, |node| node.keys).map(|keys| format::plural(keys, "key")));
        }
        parts.push(
            if self.attachment.client.allows_writes() {
                "writes enabled"
            } else {
                "read-only; W enables writes"
            }
            .into(),
        );
        Some(line(parts.join(" \u{b7} "), role))
    }
}

impl OverviewHooks for RedisView {
    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<Self>) -> Option<TableAreas> {
        if cx.tab() == NODES && !cx.is_detail_open() && self.hides_nodes(cx) {
            let has_keys = self.status.nodes.iter().any(|node| node.keys.is_some());
            let lists = |size| overview::compact_lines(&self.activity, self.loaded.sample.as_ref(), size);
            let lines = |size| if has_keys { lists(size) } else { Vec::new() };
            return Some(verdict::draw_compact(
                canvas,
                area,
                (PROGRAM, &self.head(area.h)),
                &lines,
            ));
        }
        let overview = |size: Size| {
            let Some(node) = self.selected_node(cx).filter(|_| self.status.mode.is_some()) else {
                return Vec::new();
            };
            let mut lines = Vec::new();
            if self.status.nodes.iter().any(|node| node.keys.is_some()) {
                lines = overview::lines(&self.activity, self.loaded.sample.as_ref(), size);
            }
            if node.error().is_none() {
                lines.push(Line::new());
                lines.extend(describe::node(node).into_iter().map(|(label, text)| field(label, text)));
            }
            lines
        };
        (cx.tab() == NODES && !cx.is_detail_open()).then(|| {
            verdict::draw_dashboard(
                canvas,
                area,
                (PROGRAM, &self.head(area.h)),
                cx.rows().len(),
                &overview,
                &[],
            )
        })
    }
}

impl DialogHooks for RedisView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        let Action::Prompt(input) = action else { return Ok(()) };
        self.submit_input(input.clone(), text, cx)
            .map_err(|error| error.to_string().into())
    }

    fn submit_form(&mut self, _: &Action, form: &Form, _: &mut Context<Self>) -> Result<(), String> {
        let mut config = self.attachment.client.config().clone();
        let value = |name: &str| form.value(name).filter(|text| !text.is_empty()).map(str::to_owned);
        config.tls = Some(super::tls_config(&value, &self.base_dir));
        self.reconnect(config).map_err(|error| error.to_string())
    }
}
