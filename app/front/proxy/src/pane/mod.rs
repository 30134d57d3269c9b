//! The proxy pane: flows, routes, endpoints, connections and errors of a proxy engine.

mod actions;
mod backend;
mod cache;
mod client;
mod conditions;
mod console;
mod hooks;
mod metrics;
mod options;
mod replay;
mod rows;
mod rules;
mod status;
mod tap;
mod timing;
mod view;
mod worker;

use std::{
    path::Path,
    sync::{Arc, mpsc},
    time::Duration,
};

use qd_core::{
    EngineHandle, Policy, SourceId, Wake,
    supervise::{PendingReply, Restart},
};
use qd_flows::{FlowBrowser, FlowStore};
use qd_kit::Tab;
use qd_mux::PaneSpec;
use qd_pane::{
    Fronts, OpenContext, Pane, PaneKind, Refused, TimeMode,
    view::{EngineGuard, refused},
};
use qd_proxy::{
    HeldFlow, Options, ProxyEngine, SessionOptions,
    control::{Control, StoredFlows},
    engine::{EngineConfig, Reply},
    source::{POLL_INTERVAL, Source},
};
use tokio::task::JoinHandle;

use crate::settings;
use metrics::Metrics;

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("proxy", "a proxy: its flows, routes, endpoints, connections", open);
    kind.options = Some(&[
        "admin",
        "admin-shutdown",
        "allow",
        "allow-fetch",
        "balance",
        "cache",
        "cache-ttl",
        "capture-size",
        "compress",
        "config",
        "cpu",
        "cron",
        "env",
        "idle-timeout",
        "ignore-hosts",
        "insecure",
        "listen",
        "memory",
        "mode",
        "origin",
        "probe",
        "request-header",
        "response-header",
        "services",
        "stale-if-error",
        "state-dir",
        "test-scheduled",
        "to",
        "var.*",
        "worker",
    ]);
    kind.templates = options::TEMPLATES;
    kind.time_mode = TimeMode::Follows;
    kind.has_handover_state = true;
    kind.check_config = Some(check_config);
    kind.has_control_socket = true;
    // Cron triggers run the project's code without a request, so they wait like any other restored command.
    kind.needs_confirmation = |spec| spec.args.get("cron").is_some_and(|value| value == "true");
    kind.socket_name = |spec| Some(proxy_name(spec));
    // Its requests may need the other engines, which also receive its records.
    kind.drain_order = Some(0);
    kind.inlet = Some(qd_core::inlet::InletKind::Endpoints);
    kind.choice.list = Some("traffic");
    kind.choice.subject = "a listener";
    kind.choice.none_found = "No listener was found on this machine.";
    kind.choice.notes = &["The proxy takes a free local port and shows what you send to that port."];
    kind.choice.sample = "proxy this session's metrics";
    kind.choice.contents = |_| {
        &[
            ("1 Live", "each request sent to the proxy's port, with headers and body"),
            ("2 Routes", "the rate, errors and latency of each route"),
            ("5 Errors", "the failed requests, and their causes"),
            ("6 Paths", "the paths that fail most, and the slowest"),
            ("h", "holds matching requests, to edit or kill them"),
        ]
    };
    kind.choice.forms = &[("other address\u{2026}", "proxy")];
    kind
};

/// The name of the proxy in a pane without a name.
pub(crate) const DEFAULT_NAME: &str = "proxy";
/// How long requests may take to finish when the pane closes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const STOP_TIMEOUT: Duration = Duration::from_secs(DRAIN_TIMEOUT.as_secs() + 1);

type Context = qd_kit::Context<ProxyView>;

fn proxy_name(spec: &PaneSpec) -> &str {
    spec.name.as_deref().unwrap_or(DEFAULT_NAME)
}

/// Sends the results of background tasks to the status line.
#[derive(Clone)]
struct Reporter {
    sender: mpsc::Sender<Result<String, String>>,
    wake: Wake,
}

impl Reporter {
    fn send(&self, result: Result<String, String>) {
        if self.sender.send(result).is_ok() {
            (self.wake)();
        }
    }
}

struct ProxyView {
    fronts: Fronts,
    backend: backend::BackendLookup,
    handle: EngineGuard<ProxyEngine>,
    runtime: tokio::runtime::Handle,
    session: SessionOptions,
    /// `None` for a pane that runs one Worker.
    source: Option<Source>,
    /// The upstream or the configuration file, for the title.
    subject: String,
    /// The arguments of a curl command for a forward proxy.
    example: Option<String>,
    tabs: Vec<Tab>,
    store: FlowStore,
    flows: FlowBrowser,
    workers: worker::WorkerState,
    metrics: Arc<Metrics>,
    /// The snapshot of the last update.
    last_snapshot: Arc<qd_proxy::Snapshot>,
    /// Held flows by ascending hold ID, and the IDs that have been requested from the engine.
    held: Vec<Arc<HeldFlow>>,
    requested_holds: Vec<u64>,
    /// Commands in progress, each with its success message.
    calls: Vec<(PendingReply<Reply>, String)>,
    reporter: Reporter,
    reports: mpsc::Receiver<Result<String, String>>,
    tasks: Vec<JoinHandle<()>>,
    _control: Option<qd_kit::files::CleanupGuard<Control>>,
    _console: Option<console::Service>,
}

fn check_config(spec: &PaneSpec) -> Result<(), Refused> {
    let (access, admin_access) = options::access(spec)?;
    options::probe(spec)?;
    // Nothing connects, so any name serves as the socket of the session's HTTP service.
    options::load(spec, Some("@console"), &SessionOptions::new(access, admin_access)).map(drop)
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let (access, admin_access) = options::access(spec)?;
    let probe = options::probe(spec)?;
    let console = context.session.console.as_ref();
    let service = console
        .filter(|_| options::leads_to_console(spec))
        .map(|console| console::Service::start(context.runtime, options::host_check(spec, access), Arc::clone(console)))
        .transpose()
        .map_err(|error| Refused(format!("cannot start the session's HTTP service: {error}")))?;
    let session = SessionOptions::new(access, admin_access);
    let console_address = service.as_ref().map(console::Service::address);
    let (source, subject, loaded) = options::load(spec, console_address.as_deref(), &session)?;
    let example = status::forward_example(&loaded.plan);

    let name = proxy_name(spec);
    let config = EngineConfig {
        plan: loaded.plan,
        options: Options { workers: 1 },
        deadline: DRAIN_TIMEOUT,
    };
    let policy = Policy {
        restart: Restart::OnFailure,
        stop_deadline: STOP_TIMEOUT,
        ..Policy::default()
    };
    let engine_session = session.clone();
    let (open_tap, taps) = tap::channel();
    let run = move |config, cx| ProxyEngine::run_in_session(config, engine_session.clone(), open_tap.clone(), cx);
    let handle = context.supervisor.start_with(SourceId::new(name), config, policy, run);
    let handle = handle.map_err(refused)?;

    let store = FlowStore::new(Arc::clone(&context.wake));
    let (sender, reports) = mpsc::channel();
    let reporter = Reporter {
        sender,
        wake: Arc::clone(&context.wake),
    };
    let mut tasks = vec![context.runtime.spawn(tap::collect(store.clone(), taps))];
    let (workers, collect_log) = worker::WorkerState::new(session.workers(), Arc::clone(&context.wake));
    tasks.push(context.runtime.spawn(collect_log));
    if let Some(source) = source.as_ref().filter(|source| source.path().is_some()) {
        let watch = watch_config(source.clone(), handle.clone(), session.clone(), reporter.clone());
        tasks.push(context.runtime.spawn(watch));
    }
    tasks.extend(probe.map(|path| context.runtime.spawn(client::probe(handle.clone(), path))));
    let (metrics, wake) = Metrics::new(&handle, store.clone(), Arc::clone(&context.wake));
    let handle = EngineGuard::new(handle, wake, STOP_TIMEOUT);
    let sockets = context.session.sockets.as_ref().map(|dir| dir.join("proxy"));
    let mut view = ProxyView {
        fronts: context.fronts,
        backend: backend::BackendLookup::new(context.fronts, Arc::clone(&context.wake)),
        _control: sockets.and_then(|dir| listen_for_control(context, &dir, name, &handle, &store)),
        _console: service,
        handle,
        runtime: context.runtime.clone(),
        session,
        source,
        subject,
        example,
        tabs: rows::tabs(false),
        flows: FlowBrowser::new(
            store.clone(),
            context.runtime,
            [rows::ERRORS, rows::PATHS],
            rows::FLOW_FORMATS,
        ),
        store,
        workers,
        metrics,
        last_snapshot: Arc::default(),
        held: Vec::new(),
        requested_holds: Vec::new(),
        calls: Vec::new(),
        reporter,
        reports,
        tasks,
    };

    // The `filter` option selects flows, whichever tab `view` opens.
    let mut spec = spec.clone();
    if let Some(filter) = spec.args.remove("filter") {
        view.flows
            .set_filter(&filter)
            .map_err(|error| Refused(format!("invalid `filter` option: {error}")))?;
    }
    let mut pane = context.pane(view, &spec)?;
    FlowBrowser::initialize(&mut pane.cx);
    if pane.view.source.is_none() {
        pane.cx.show_tab(rows::WORKER_LOG);
    }
    if let Some(warning) = summarize_warnings(&loaded.warnings) {
        pane.cx.error(warning);
    }
    let (handle, outlet) = (&*pane.view.handle, context.outlet);
    context.publish(handle);
    outlet
        .bus()
        .register_inlet(outlet.source().as_str(), Arc::new(qd_proxy::ProxyInlet(handle.clone())));
    Ok(Box::new(pane))
}

/// Opens the socket for `qd proxy stat` and the like. A name that is in use gets a numeric suffix.
fn listen_for_control(
    context: &OpenContext<'_>,
    dir: &Path,
    name: &str,
    handle: &EngineHandle<ProxyEngine>,
    store: &FlowStore,
) -> Option<qd_kit::files::CleanupGuard<Control>> {
    let store = store.clone();
    let flows: StoredFlows = Arc::new(move || store.records());
    let mut names = std::iter::once(name.to_owned()).chain((2..20).map(|n| format!("{name}-{n}")));
    let listen =
        |name: String| Control::listen(context.runtime, dir, &name, handle.clone(), Some(Arc::clone(&flows))).ok();
    let control = names.find_map(listen)?;
    Some(qd_kit::files::CleanupGuard::new(dir.to_owned(), control))
}

async fn watch_config(source: Source, handle: EngineHandle<ProxyEngine>, session: SessionOptions, reporter: Reporter) {
    let read_stamp = || {
        let source = source.clone();
        move || source.stamp()
    };
    let mut stamp = tokio::task::spawn_blocking(read_stamp()).await.unwrap_or_default();
    let (mut check, mut was_hung) = (qd_core::BlockingPoll::default(), false);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = check.poll(read_stamp()).await;
        let is_hung = check.is_hung();
        if is_hung && !was_hung {
            let message = "cannot check the configuration for changes: its file system does not respond";
            reporter.send(Err(message.to_owned()));
        }
        was_hung = is_hung;
        let Some(current) = current else { continue };
        // A file that is being rewritten briefly has no stamp.
        if current != stamp && current.is_some() {
            stamp = current;
            reporter.send(reload(&source, &handle, &session).await);
        }
    }
}

async fn reload(
    source: &Source,
    handle: &EngineHandle<ProxyEngine>,
    session: &SessionOptions,
) -> Result<String, String> {
    match settings::reload(source, handle, session).await {
        Ok((changes, warnings)) => Ok(match summarize_warnings(&warnings) {
            Some(warning) => format!("reloaded: {}; warning: {warning}", changes.summary()),
            None => format!("reloaded: {}", changes.summary()),
        }),
        Err(error) => Err(format!(
            "reload failed; the current configuration stays active: {}",
            error.replace('\n', " ")
        )),
    }
}

/// Returns the first warning on one line, and the number of the others.
fn summarize_warnings(warnings: &[String]) -> Option<String> {
    let first = warnings.first()?.replace('\n', " ");
    Some(match warnings.len() {
        1 => first,
        count => format!("(1 of {count}; see `qd proxy check`) {first}"),
    })
}

impl Drop for ProxyView {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_pane_waits_only_if_it_fires_cron_triggers() {
        let mut spec = PaneSpec::default();
        assert!(!KIND.waits_when_restored(&spec));
        spec.args.insert("cron".to_owned(), "true".to_owned());
        assert!(KIND.waits_when_restored(&spec));
    }
}
