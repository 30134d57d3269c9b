//! The Problems tab. It checks the cluster often while it is drawn, and otherwise only for the session's incidents.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Severity, Wake};
use qd_diagnosis::Verdict;
use qd_kit::{ActionSpec, Detail, Line, PaneEvent, Row, Tab, View, format, line};
use qd_kube::{Error, Finding, Findings, ObjectName, Scope, format_age};
use qd_kube_client::Client;
use qd_os::text::escape_line;
use qd_pane::{Fronts, OpenContext, SessionHooks, incident::Incident, view::no_match_text};
use qd_ui::Role;
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    incidents,
    record::CheckRecorder,
    rows::{self, COLUMNS, severity_role},
};
use crate::{
    pane::Connection,
    why::{WhyLink, why_action},
};

pub(super) const MIN_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The same bounds while the tab is not drawn. A failed check is followed by the longest pause of a drawn tab.
const MIN_BACKGROUND_PAUSE: Duration = Duration::from_secs(15);
const MAX_BACKGROUND_PAUSE: Duration = Duration::from_secs(300);
/// The pause after a check is this many times its duration, which bounds the load on a large cluster.
const PAUSE_FACTOR: u32 = 20;
const LABEL_WIDTH: usize = 11;
const MIN_WRAP_WIDTH: usize = 20;
const TICK: Duration = Duration::from_secs(1);

type Context = qd_kit::Context<ProblemsView>;

#[derive(Clone, Copy)]
pub(super) enum Action {
    GoToObject,
    ShowObjects,
    ReadDetails,
    Why,
    Copy,
    Refresh,
}

/// The findings of a check, and its open incidents.
type CheckResult = Result<(Findings, Vec<Incident>), Error>;

/// A running check, which stops when dropped.
struct Check {
    _task: TaskGuard,
    result: oneshot::Receiver<(Option<Client>, CheckResult)>,
    started: Instant,
}

/// A task that stops when this is dropped.
struct TaskGuard(JoinHandle<()>);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(super) struct ProblemsView {
    runtime: tokio::runtime::Handle,
    wake: Wake,
    fronts: Fronts,
    recorder: Arc<CheckRecorder>,
    /// The resource pane's tabs, which are only drawn in the tab bar, and then this one.
    tabs: Vec<Tab>,
    connection: Connection,
    client: Option<Client>,
    check: Option<Check>,
    next_check: Instant,
    /// When to check although the tab is not drawn, and the task that wakes the session then. It is `None` if the pane
    /// reports no incidents.
    background_check: Option<(Instant, TaskGuard)>,
    incidents: Arc<[Incident]>,
    /// The last result, which stays while later checks fail.
    findings: Option<Findings>,
    error: Option<Error>,
    version: u64,
    width: u16,
    /// The object that the user wants to see.
    pub(super) destination: Option<ObjectName>,
}

impl ProblemsView {
    pub(super) const NAME: &'static str = "Problems";

    pub(super) fn new(context: &OpenContext<'_>, other_tabs: &[Tab]) -> ProblemsView {
        ProblemsView {
            runtime: context.runtime.clone(),
            wake: context.wake.clone(),
            fronts: context.fronts,
            recorder: Arc::new(CheckRecorder::new(context.outlet)),
            tabs: [other_tabs, &[Tab::table(Self::NAME, COLUMNS).with_fixed_detail()]].concat(),
            connection: Default::default(),
            client: None,
            check: None,
            next_check: Instant::now(),
            background_check: None,
            incidents: Arc::default(),
            findings: None,
            error: None,
            version: 0,
            width: u16::MAX,
            destination: None,
        }
    }

    pub(super) fn set_width(&mut self, width: u16) {
        self.version += u64::from(std::mem::replace(&mut self.width, width) != width);
    }

    pub(super) fn own_tab(&self) -> usize {
        self.tabs.len() - 1
    }

    /// Sets the cluster and namespace. The findings of others are dropped.
    pub(super) fn connect(&mut self, connection: Connection) {
        // The first findings may arrive before the first table.
        if self
            .client
            .as_ref()
            .is_some_and(|client| Some(client.cluster().id) == connection.cluster)
        {
            self.connection.cluster = connection.cluster;
        }
        if connection != self.connection {
            let old = &self.connection;
            self.client
                .take_if(|_| connection.config != old.config || connection.cluster != old.cluster);
            (self.connection, self.check, self.findings, self.error) = (connection, None, None, None);
            (self.next_check, self.version) = (Instant::now(), self.version + 1);
            self.incidents = Arc::default();
            self.delay_background_check(MIN_PAUSE);
        }
    }

    /// Makes the pane report incidents, for which it checks the cluster also while the tab is not drawn.
    pub(super) fn watch_incidents(&mut self, first_delay: Duration) {
        let (due, wake) = (Instant::now() + first_delay, self.wake.clone());
        let timer = self.runtime.spawn(async move {
            tokio::time::sleep_until(due.into()).await;
            wake();
        });
        self.background_check = Some((due, TaskGuard(timer)));
    }

    fn delay_background_check(&mut self, pause: Duration) {
        if self.background_check.is_some() {
            self.watch_incidents(pause);
        }
    }

    pub(super) fn is_background_check_due(&self) -> bool {
        let due = self.background_check.as_ref().map(|(due, _)| *due);
        self.check.is_none() && due.is_some_and(|due| Instant::now() >= due)
    }

    pub(super) fn incidents(&self) -> Option<Arc<[Incident]>> {
        self.background_check.as_ref().map(|_| Arc::clone(&self.incidents))
    }

    /// Returns the row key of the finding that describes an incident. One of another pane is found by its rule and subject.
    pub(super) fn finding_key(&self, incident: Option<&str>, rule: &str, subject: &str) -> Option<String> {
        let incident = self.incidents.iter().find(|own| Some(own.id.as_str()) == incident);
        let cluster = self.client.as_ref().map(Client::cluster);
        let is_wanted = |finding: &&Finding| match incident.zip(cluster.as_ref()) {
            Some((incident, cluster)) => incident.keys.first() == Some(&incidents::finding_key(cluster, &finding.key)),
            None => finding.rule == rule && finding.subject.to_string() == subject,
        };
        Some(self.findings.as_ref()?.findings.iter().find(is_wanted)?.key.clone())
    }

    pub(super) fn start_check(&mut self) {
        let (Connection { config, cluster, scope }, known, wake) =
            (self.connection.clone(), self.client.clone(), self.wake.clone());
        let (sender, result) = oneshot::channel();
        let recorder = Arc::clone(&self.recorder);
        let task = self.runtime.spawn(async move {
            let client = match known {
                Some(client) => Ok(client),
                None => Client::connect_to(&config, cluster).await,
            };
            let findings = match &client {
                Ok(client) => qd_kube::fetch_findings(client, &scope).await.map(|all| {
                    let incidents = recorder.record(&all, &client.cluster());
                    (all, incidents)
                }),
                Err(error) => Err(error.clone().into()),
            };
            let _closed = sender.send((client.ok(), findings));
            wake();
        });
        let started = Instant::now();
        self.check = Some(Check { _task: TaskGuard(task), result, started });
    }

    /// Collects the result of a check. It runs while the tab is hidden too, so that the check's duration is right.
    pub(super) fn poll_check(&mut self) {
        let Some(check) = &mut self.check else { return };
        let (client, result) = match check.result.try_recv() {
            Ok(outcome) => outcome,
            Err(oneshot::error::TryRecvError::Empty) => return,
            Err(_) => (
                None,
                Err(Error::Unavailable("the check stopped unexpectedly".to_owned())),
            ),
        };
        let pause = check.started.elapsed() * PAUSE_FACTOR;
        self.next_check = Instant::now() + pause.clamp(MIN_PAUSE, MAX_PAUSE);
        (self.client, self.check, self.version) = (client, None, self.version + 1);
        match result {
            Ok((findings, mut open)) => {
                incidents::add_ended(&mut open, &self.incidents, &findings);
                (self.findings, self.error, self.incidents) = (Some(findings), None, open.into());
                self.delay_background_check(pause.clamp(MIN_BACKGROUND_PAUSE, MAX_BACKGROUND_PAUSE));
            }
            Err(error) => {
                self.error = Some(error);
                self.delay_background_check(MAX_PAUSE);
            }
        }
    }

    fn selected(&self, cx: &Context) -> Option<&Finding> {
        let key = &cx.selected_row()?.key;
        self.findings
            .as_ref()?
            .findings
            .iter()
            .find(|finding| finding.key == *key)
    }

    /// Returns the details, with each text wrapped below itself at `columns`.
    fn detail_lines(&self, finding: &Finding, columns: usize) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut add = |name: &str, text: &str, role| lines.extend(labelled(name, text, role, columns));
        add("problem", &finding.summary, severity_role(finding.severity));
        for (name, sentences) in [("evidence -", &finding.evidence), ("effects  -", &finding.effects)] {
            for (index, sentence) in sentences.iter().enumerate() {
                add(if index == 0 { name } else { "         -" }, sentence, Role::Text);
            }
        }
        if let Some(advice) = &finding.next_step {
            add("advice", advice, Role::TextInfo);
        }
        if let Some(start) = self.findings.as_ref().and_then(|all| rows::start(finding, all.time)) {
            add("since", &start, Role::Text);
        }
        lines
    }
}

/// Returns a text after its label, wrapped below itself at `columns`.
fn labelled(mut name: &str, text: &str, role: Role, columns: usize) -> Vec<Line> {
    let text = escape_line(text);
    let lines = qd_ui::wrap(&text, columns).into_iter().map(|row| {
        let name = format!("{:<LABEL_WIDTH$}", std::mem::take(&mut name));
        vec![(name, Role::TextDim), (text[row].trim_end().to_owned(), role)]
    });
    lines.collect()
}

fn verdict_detail(all: &Findings, columns: usize) -> Detail {
    let mut lines = labelled("verdict", &rows::verdict(all), Role::Text, columns);
    for note in rows::notes(all, rows::MAX_NOTES) {
        lines.extend(labelled("note", &note, Role::Text, columns));
    }
    Detail::new("last check".to_owned(), lines)
}

impl View for ProblemsView {
    type Item = usize;
    type Action = Action;
    const KIND: &'static str = "kube";

    fn title(&self, _: &Context) -> String {
        let Connection { config, scope, .. } = &self.connection;
        let scope = if *scope == Scope::All { "all" } else { scope.name() };
        let parts = ["kube", config.context.as_deref().unwrap_or_default(), scope, "problems"];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" \u{25b8} ")
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let (spec, selected) = (ActionSpec::new, self.selected(cx));
        let on_row = |spec: ActionSpec<Action>| spec.require(selected.is_some(), "no row is selected");
        let has_object = selected.is_none_or(|finding| finding.object.is_some());
        let go = spec("Enter", "go to the affected object", Action::GoToObject).hint("object");
        let mut all = vec![on_row(go).require(has_object, "this row has no object")];
        if !cx.is_detail_open() {
            all.push(on_row(
                spec("d", "describe: scroll through the evidence", Action::ReadDetails).hint("evidence"),
            ));
            all.push(spec("Tab", "switch between problems and objects", Action::ShowObjects).hint("objects"));
        }
        let has_path = selected.and_then(WhyLink::from_finding).is_some();
        all.push(why_action(Action::Why, has_path, self.fronts).hint("why"));
        all.push(on_row(spec("y", "copy the problem and its evidence", Action::Copy)));
        all.push(spec("r", "refresh: reconnect and check now", Action::Refresh).hint("refresh"));
        all
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::GoToObject => self.destination = self.selected(cx).and_then(|finding| finding.object.clone()),
            Action::ShowObjects => cx.show_tab(0),
            Action::ReadDetails => cx.focus_detail(),
            Action::Why => {
                let link = self.selected(cx).and_then(WhyLink::from_finding);
                let cluster = self.client.as_ref().ok_or("the cluster is not connected")?.cluster();
                cx.emit(link.ok_or("no row is selected")?.open(&cluster));
            }
            Action::Copy => {
                let lines = self.detail_lines(self.selected(cx).ok_or("no row is selected")?, usize::MAX);
                let text = |line: Line| String::from_iter(line.into_iter().map(|(text, _)| text)) + "\n";
                cx.emit(PaneEvent::Clipboard(
                    String::from_iter(lines.into_iter().map(text)).into_bytes(),
                ));
                cx.info("copied the problem");
            }
            Action::Refresh => {
                self.client = None;
                self.start_check();
            }
        }
        Ok(())
    }

    fn update(&mut self, cx: &mut Context) {
        self.poll_check();
        if self.check.is_none() && Instant::now() >= self.next_check {
            self.start_check();
        }
        cx.redraw_in(TICK);
    }

    fn rows(&self, tab: usize) -> Vec<Row<usize>> {
        let findings = self.findings.as_ref().filter(|_| tab == self.own_tab());
        findings.map(|all| rows::rows(all, self.width)).unwrap_or_default()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, _: usize) -> String {
        match (&self.findings, &self.error) {
            (Some(all), _) if !all.findings.is_empty() => no_match_text(all.findings.len() as u64),
            (_, Some(error)) => format!("{error}\nr retries"),
            (Some(all), None) => rows::assess(all).headline(),
            (None, None) => "checking\u{2026}".to_owned(),
        }
    }

    fn detail(&self, width: u16, cx: &Context) -> Option<Detail> {
        let columns = usize::from(width).saturating_sub(LABEL_WIDTH).max(MIN_WRAP_WIDTH);
        let Some(finding) = self.selected(cx) else {
            return self
                .findings
                .as_ref()
                .filter(|_| self.error.is_none())
                .map(|all| verdict_detail(all, columns));
        };
        let place = match &*finding.namespaces {
            [namespace] => format!(" in {namespace}"),
            _ => String::new(),
        };
        Some(Detail::new(
            format!("{}{place}", finding.rule),
            self.detail_lines(finding, columns),
        ))
    }

    fn detail_version(&self, _: &Context) -> Option<u64> {
        Some(self.version)
    }

    fn row_filter(&self, cx: &Context) -> Option<String> {
        Some(format!("rule:{}", self.selected(cx)?.rule))
    }

    fn status(&self, _: &Context) -> String {
        match &self.findings {
            Some(_) if self.error.is_some() => "stale".to_owned(),
            Some(all) if !all.unchecked.is_empty() => "partial".to_owned(),
            _ => String::new(),
        }
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        let Some(all) = &self.findings else {
            return Some(Vec::new());
        };
        let mut summary = Vec::from_iter(match all.verdict {
            Verdict::Problems => None,
            Verdict::NoneFound if self.error.is_none() => Some(("no problems \u{b7} ".to_owned(), Role::TextOk)),
            _ => Some(("cannot tell \u{b7} ".to_owned(), Role::TextWarn)),
        });
        for (severity, noun) in [(Severity::Error, "error"), (Severity::Warn, "warning")] {
            let count = all
                .findings
                .iter()
                .filter(|finding| finding.severity == severity && finding.rule != rows::PARTIAL_RULE)
                .count() as u64;
            let text = format!("{} \u{b7} ", format::plural(count, noun));
            summary.extend((count > 0).then(|| (text, severity_role(severity))));
        }
        let starting = format!("{} starting \u{b7} ", format::plural(all.starting_pods as u64, "pod"));
        summary.extend((all.starting_pods > 0).then_some((starting, Role::TextDim)));
        let age = format_age(qd_kit::now().at.since(all.time));
        let running = if self.check.is_some() {
            " \u{b7} checking\u{2026}"
        } else {
            ""
        };
        summary.push((format!("checked {age} ago{running}"), Role::TextDim));
        Some(summary)
    }

    fn banners(&self) -> Vec<Line> {
        let error = self
            .error
            .as_ref()
            .filter(|_| self.findings.as_ref().is_some_and(|all| !all.findings.is_empty()));
        Vec::from_iter(error.map(|error| line(format!("stale: {error}"), Role::TextError)))
    }
}

impl SessionHooks for ProblemsView {}
