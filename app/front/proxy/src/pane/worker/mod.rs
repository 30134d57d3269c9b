//! The pane's Workers: their table, log and banners.

mod handler;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{
    Wake,
    filter::FieldType::{Keyword, Number, Text},
};
use qd_flows::ColumnSpec;
use qd_kit::{ActionSpec, Confirm, Detail, Line, Refused, Row, field, format, line};
use qd_mux::PaneSpec;
use qd_proxy::workers::{LogReader, WorkerEvent, WorkerView, Workers};
use qd_ui::Role;

use super::{
    Context, ProxyView,
    actions::Action,
    rows::{Item, WORKER_LOG, WORKERS},
};
use handler::{Draft, RouteKey};

const MAX_EVENTS: usize = 1000;
const MAX_ERROR_BANNERS: usize = 2;
/// The shortest time between two redraws for new log messages.
const LOG_INTERVAL: Duration = Duration::from_millis(50);

pub(super) const WORKER_COLUMNS: &[ColumnSpec] = &[
    ("worker", 14, Keyword, "Worker name"),
    ("state", 8, Keyword, "loading, running, stale or failed"),
    ("requests", 9, Number, "total requests"),
    ("errors", 7, Number, "exceptions and exceeded limits"),
    ("error", 34, Text, "the last error"),
    ("reloads", 8, Number, "times that its files were loaded again"),
];
pub(super) const LOG_COLUMNS: &[ColumnSpec] = &[
    ("message", 30, Text, "the first line of the message"),
    ("event", 10, Keyword, "console, exception, limit, load, cron or dropped"),
    ("time", 9, Text, "time of day"),
    ("worker", 14, Keyword, "Worker name"),
];

#[derive(Clone)]
pub(super) enum WorkerAction {
    ShowWorkers,
    ShowLog,
    /// Opens the handler of the selected row's route, or the selected Worker's script.
    Open,
    Reload,
    AskToRemove,
    /// Asks before it runs the selected Worker's `scheduled` handler for this cron expression.
    AskToTrigger(String),

    // These follow a question or the editor.
    Edited(RouteKey),
    Apply(RouteKey, Arc<str>),
    Remove(String),
    Trigger {
        worker: String,
        cron: String,
    },
}

/// The newest messages of the Workers.
#[derive(Default)]
struct WorkerLog {
    events: VecDeque<Arc<WorkerEvent>>,
    /// Counts the changes of `events`.
    version: u64,
}

/// The pane's link to the engine's Workers.
pub(super) struct WorkerState {
    workers: Workers,
    log: Arc<Mutex<WorkerLog>>,
    drafts: Arc<Mutex<Vec<Draft>>>,
}

impl WorkerState {
    /// Also returns the task that collects the log.
    pub(super) fn new(workers: Workers, wake: Wake) -> (WorkerState, impl Future<Output = ()> + use<>) {
        let log = Arc::default();
        let task = collect(workers.log(), Arc::clone(&log), wake);
        let drafts = Arc::default();
        (WorkerState { workers, log, drafts }, task)
    }

    pub(super) fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        match tab {
            WORKERS => self.workers.list().into_iter().map(worker_row).collect(),
            _ => self.log.lock().events.iter().map(event_row).collect(),
        }
    }

    pub(super) fn log_version(&self) -> u64 {
        self.log.lock().version
    }

    /// Returns the banners of the handlers and of the first few errors, or else one that leads to the Workers.
    pub(super) fn banners(&self) -> Vec<Line> {
        let mut lines = self.handler_banners();
        let workers = self.workers.list();
        let banner = |worker: &WorkerView| {
            let label = match worker.state {
                "running" => "last error",
                "stale" => "runs its old code",
                state => state,
            };
            let exception = worker.last_error.as_ref().filter(|_| worker.load_error.is_none());
            let time = exception.map_or_else(String::new, |event| format::clock(event.time));
            let label = format!("Worker {} {label} (W): {time}", worker.name);
            Some(error_banner(label, last_error(worker)?))
        };
        lines.extend(workers.iter().filter_map(banner).take(MAX_ERROR_BANNERS).flatten());
        if lines.is_empty() && !workers.is_empty() {
            let count = format::plural(workers.len() as u64, "Worker");
            lines.push(line(format!("{count}: W shows the state, L the log"), Role::TextDim));
        }
        lines
    }
}

async fn collect(mut reader: LogReader, log: Arc<Mutex<WorkerLog>>, wake: Wake) {
    loop {
        reader.changed().await;
        {
            let WorkerLog { events, version } = &mut *log.lock();
            *version += 1;
            events.extend(reader.take());
            // One more than the engine keeps, so that a notice of dropped messages stays.
            let excess = events.len().saturating_sub(MAX_EVENTS + 1);
            events.drain(..excess);
        }
        wake();
        tokio::time::sleep(LOG_INTERVAL).await;
    }
}

/// Gives the error a line of its own, so that a narrow pane still shows its file and line.
fn error_banner(label: String, error: &str) -> [Line; 2] {
    [line(label, Role::TextError), line(first_line(error), Role::Text)]
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn last_error(worker: &WorkerView) -> Option<&str> {
    let load_error = worker.load_error.as_ref().map(|error| error.cause.as_str());
    load_error.or(worker.last_error.as_ref().map(|event| event.message.as_str()))
}

fn worker_row(worker: WorkerView) -> Row<Item> {
    let accent = match worker.state {
        "running" => Role::TextOk,
        "failed" => Role::TextError,
        _ => Role::TextWarn,
    };
    let error = last_error(&worker).unwrap_or("-");
    Row::new(worker.name.clone(), Item::Worker(Box::new(worker.clone())))
        .text(&worker.name)
        .text(worker.state)
        .accent(accent)
        .count(worker.requests)
        .count(worker.exceptions + worker.overruns)
        .cell(first_line(error), error)
        .count(worker.reloads)
}

fn event_row(event: &Arc<WorkerEvent>) -> Row<Item> {
    let more = if event.message.contains('\n') { " \u{2026}" } else { "" };
    let mut row = Row::new(event.id.to_string(), Item::WorkerEvent(Arc::clone(event)));
    row.time = Some(event.time);
    row.cell(format!("{}{more}", first_line(&event.message)), event.message.as_str())
        .text(event.event)
        .accent(format::severity_role(Some(event.severity)))
        .text(format::clock(event.time))
        .text(&*event.worker)
}

/// Returns the details of a Worker or a message, with every line of its text.
pub(super) fn detail(item: &Item) -> Option<Detail> {
    let (title, mut lines, text) = match item {
        Item::Worker(worker) => {
            let mut lines = vec![
                field("state", worker.state),
                field("main", worker.main.to_string_lossy()),
                field("requests", format::count(worker.requests)),
                field("exceptions", format::count(worker.exceptions)),
                field("overruns", format::count(worker.overruns)),
                field("reloads", format::count(worker.reloads)),
            ];
            let state = if worker.fires_triggers { "UTC" } else { "turned off" };
            lines.extend(
                worker
                    .triggers
                    .iter()
                    .map(|cron| field("trigger", format!("{cron} ({state})"))),
            );
            (worker.name.clone(), lines, last_error(worker).unwrap_or_default())
        }
        Item::WorkerEvent(event) => {
            let title = format!("{} {} {}", format::clock(event.time), event.worker, event.event);
            (title, Vec::new(), event.message.as_str())
        }
        _ => return None,
    };
    lines.extend(text.lines().map(|text| line(text, Role::Text)));
    Some(Detail::new(title, lines))
}

impl ProxyView {
    pub(super) fn worker_actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let spec = |keys, label, action| ActionSpec::new(keys, label, Action::Worker(action));
        let mut all = vec![
            spec("E", "edit a handler for the route", WorkerAction::Open).disabled(self.selected_route(cx).err()),
            spec("W", "list the Workers", WorkerAction::ShowWorkers),
            spec("L", "show the Workers' log", WorkerAction::ShowLog),
        ];
        if let Some(Item::Worker(worker)) = cx.selected() {
            let is_handler = self.workers.handler_of(&worker.name).is_some();
            let is_binary = worker.main.extension().is_some_and(|extension| extension == "wasm");
            all.extend([
                spec("e", "edit the Worker", WorkerAction::Open)
                    .hint("edit")
                    .require(!is_binary, "the Worker is a compiled component"),
                spec("l", "show the log", WorkerAction::ShowLog).hint("log"),
                spec("r", "reload the Worker", WorkerAction::Reload).hint("reload"),
                spec("D", "remove the handler", WorkerAction::AskToRemove)
                    .hint("remove")
                    .require(is_handler, "the Worker is part of the configuration"),
            ]);
            // The key runs the first trigger, and the menu of actions has them all.
            for (index, cron) in worker.triggers.iter().enumerate() {
                let action = Action::Worker(WorkerAction::AskToTrigger(cron.clone()));
                let keys = if index == 0 { "T" } else { "" };
                all.push(ActionSpec::new(keys, format!("run the trigger {cron} now"), action));
            }
        }
        all
    }

    pub(super) fn run_worker_action(&mut self, action: WorkerAction, cx: &mut Context) -> Result<(), Refused> {
        let selected = match cx.selected() {
            Some(Item::Worker(worker)) => Some(WorkerView::clone(worker)),
            _ => None,
        };
        match (action, selected) {
            (WorkerAction::ShowWorkers, _) => cx.show_tab(WORKERS),
            (WorkerAction::ShowLog, _) => cx.show_tab(WORKER_LOG),
            (WorkerAction::Open, Some(worker)) if self.workers.handler_of(&worker.name).is_none() => {
                let line = worker.load_error.and_then(|error| error.line).unwrap_or(1);
                let spec = PaneSpec {
                    on_exit: qd_mux::OnExit::Close,
                    ..PaneSpec::command(qd_kit::editor_at(&worker.main.to_string_lossy(), line.into(), 1))
                };
                cx.emit(qd_pane::view::new_pane(spec));
            }
            (WorkerAction::Open, _) => self.open_handler(cx)?,
            (WorkerAction::Reload, Some(worker)) => {
                self.workers.workers.reload(&worker.name);
                cx.info(format!("reloading Worker {}", worker.name));
            }
            (WorkerAction::AskToRemove, Some(worker)) => self.ask_to_remove(worker.name, cx),
            (WorkerAction::AskToTrigger(cron), Some(WorkerView { name: worker, .. })) => {
                let question = Confirm::new(format!("run scheduled() of Worker {worker} for {cron} now?"));
                cx.confirm(question, Action::Worker(WorkerAction::Trigger { worker, cron }));
            }
            (WorkerAction::Trigger { worker, cron }, _) => {
                if !self.workers.workers.run_trigger(&worker, &cron) {
                    return Err(format!("cannot run the trigger: Worker {worker} is not running").into());
                }
                cx.info(format!("started scheduled() of Worker {worker}; L shows the result"));
            }
            (WorkerAction::Apply(route, code), _) => self.apply_handler(route, code),
            (WorkerAction::Remove(worker), _) => self.remove_handler(worker),
            _ => {}
        }
        Ok(())
    }
}
