//! `qd worker dev`: a proxy with one route to a Worker, in a pane or in the foreground.

use std::{collections::BTreeMap, path::Path, sync::atomic::Ordering, time::Duration};

use qd_command::{
    Cli, Failure,
    output::{self, print_stderr},
    pane,
};
use qd_core::{Severity, TimeContext, Timestamp};
use qd_proxy::{
    Options, Proxy, TapRequest,
    telemetry::Flow,
    workers::{self, WorkerEvent},
};
use qd_worker::Project;
use serde_json::json;

use super::args::DevArgs;

/// Maximum number of requests waiting to be printed.
const TAP_QUEUE_LEN: usize = 8192;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time allowed for requests to finish after a signal.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn run(cli: &Cli, args: &DevArgs) -> Result<(), Failure> {
    let mut settings = args.project.settings();
    for var in &args.var {
        let pair = var
            .split_once(':')
            .filter(|(name, _)| !name.is_empty() && !name.contains('='));
        let (name, value) = pair.ok_or_else(|| Failure::usage("invalid --var: expected NAME:VALUE"))?;
        settings.vars.insert(name.to_owned(), value.to_owned());
    }
    if args.cpu_limit == Some(0) || args.memory_limit.is_some_and(|size| size.0 < 1 << 20) {
        return Err(Failure::usage(
            "invalid limit: expected at least 1ms of CPU and 1MiB of memory",
        ));
    }
    settings.cpu_limit = args.cpu_limit.map(Duration::from_millis);
    settings.memory_limit = args.memory_limit.and_then(|size| size.0.try_into().ok());
    settings.fires_triggers = args.cron;
    let in_pane = pane::should_open(args.headless || args.json);
    let project = super::read_project(&settings)?;
    // A pane starts its own copy, so load one first for the errors to be printed here.
    if in_pane {
        qd_worker::check(&settings).map_err(Failure::failed)?;
    }
    let is_on = |switch: bool| switch.then(|| "true".to_owned());
    let absolute = |path: &Path| std::path::absolute(path).ok().map(|path| path.display().to_string());
    let services = Vec::from_iter(args.service.iter().filter_map(|path| absolute(path)));
    let options = [
        ("worker", absolute(&settings.path)),
        ("listen", Some(listen_address(args, &project))),
        ("env", settings.env.clone()),
        ("cpu", args.cpu_limit.map(|millis| format!("{millis}ms"))),
        ("memory", args.memory_limit.map(|size| size.0.to_string())),
        ("allow-fetch", pane::list_setting(&args.allow_fetch, ",")),
        ("origin", args.origin.clone()),
        ("state-dir", args.persist_to.as_deref().and_then(absolute)),
        ("services", pane::list_setting(&services, "\n")),
        ("cron", is_on(args.cron)),
        ("test-scheduled", is_on(args.test_scheduled)),
    ];
    let to_entry = |(key, value): (&str, Option<String>)| Some((key.to_owned(), value?));
    let mut options = BTreeMap::from_iter(options.into_iter().filter_map(to_entry));
    for (name, value) in settings.vars {
        options.insert(format!("var.{name}"), value);
    }
    let plan = workers::dev_plan(&options, &project.root).map_err(Failure::usage)?;
    workers::check_services(&plan).map_err(Failure::failed)?;
    if in_pane {
        if !services.is_empty() {
            workers::check(&plan).map_err(Failure::failed)?;
        }
        super::print_warnings(&project);
        let options = Vec::from_iter(options.iter().map(|(key, value)| (key.as_str(), Some(value.clone()))));
        return pane::open(cli, "proxy", &options, None, args.direction.as_deref());
    }
    qd_command::raise_descriptor_limit();
    let stop = qd_command::stop_flag()?;
    let runtime = qd_command::runtime("qd-worker", 1)?;
    let result = runtime.block_on(async {
        let proxy = Proxy::start(&plan, Options { workers: 1 })?;
        // The output has its own task, so that a full pipe does not delay the exit.
        let printer = tokio::spawn(report(proxy.clone(), args.clone(), options["listen"].clone()));
        while !stop.load(Ordering::Acquire) && !printer.is_finished() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let _ = tokio::time::timeout(2 * SHUTDOWN_TIMEOUT, proxy.stop(SHUTDOWN_TIMEOUT)).await;
        // It ends only after it has printed why the first load failed.
        Failure::check_status(printer.is_finished().into())
    });
    runtime.shutdown_background();
    result
}

fn listen_address(args: &DevArgs, project: &Project) -> String {
    let (ip, port) = project.dev_address();
    let ip = match args.ip.as_deref().or(ip) {
        None | Some("localhost") => "127.0.0.1".to_owned(),
        Some("*") => "0.0.0.0".to_owned(),
        Some(ip) if ip.contains(':') && !ip.starts_with('[') => format!("[{ip}]"),
        Some(ip) => ip.to_owned(),
    };
    args.listen
        .clone()
        .unwrap_or_else(|| format!("{ip}:{}", args.port.or(port).unwrap_or(8787)))
}

/// Prints the address, the Worker's messages and its requests. Returns only if a first load fails.
async fn report(proxy: Proxy, args: DevArgs, listen: String) {
    let mut log = proxy.workers().log();
    let mut tap = (!args.quiet).then(|| {
        proxy.tap(TapRequest {
            queue: TAP_QUEUE_LEN,
            body: 0,
        })
    });
    let url = proxy.address("main").map(|address| format!("http://{address}"));
    let mut address = Some(url.unwrap_or(listen));
    let mut loading = Vec::from_iter(proxy.workers().list().into_iter().map(|worker| worker.name));
    let (time, mut dropped) = (TimeContext::local(Timestamp(0)), 0);
    loop {
        let flow = tokio::select! {
            () = log.changed() => None,
            Some(flow) = async { tap.as_mut()?.next().await } => Some(flow),
        };
        // A request's console output comes before its line.
        for event in log.take() {
            print_event(&event, &time, args.json);
            if event.event == "load" && loading.iter().any(|name| **name == *event.worker) {
                match event.severity {
                    Severity::Error => return,
                    Severity::Warn => {}
                    _ => loading.retain(|name| **name != *event.worker),
                }
            }
            match address.take_if(|_| loading.is_empty()) {
                Some(address) if args.json => output::print_json(&json!({"event": "listening", "address": address})),
                Some(address) => print_stderr(&format!("listening on {address}")),
                None => {}
            }
        }
        if let (Some(flow), Some(tap)) = (flow, &tap) {
            let skipped = tap.dropped() - dropped;
            if skipped > 0 {
                print_stderr(&format!(
                    "{skipped} requests were skipped: the output could not keep up"
                ));
                dropped += skipped;
            }
            print_flow(&flow.to_record(), &time, args.json);
        }
    }
}

fn print_event(event: &WorkerEvent, time: &TimeContext, as_json: bool) {
    let level = event.severity.name();
    let message = match &*event.worker {
        workers::DEV_WORKER | "-" => event.message.clone(),
        service => format!("[{}] {}", qd_os::text::escape_line(service), event.message),
    };
    if as_json {
        let time = event.time.to_string();
        return output::print_json(&json!({"event": event.event, "time": time, "level": level, "message": message}));
    }
    // Further lines are indented, so that they cannot pass for other output.
    let message = message.replace('\n', "\n    ");
    match (event.event, event.severity) {
        ("load" | "dropped", Severity::Warn) => print_stderr(&format!("warning: {message}")),
        ("load", _) => print_stderr(&message),
        _ => output::print_data(&format!("{} {level} {message}\n", event.time.time_of_day(&time.zone))),
    }
}

fn print_flow(flow: &Flow, time: &TimeContext, as_json: bool) {
    let is_fetch = flow.route.starts_with(workers::FETCH_ROUTE_PREFIX);
    let millis = flow.duration.map(|duration| duration.as_secs_f64() * 1e3);
    let url = format!("{}://{}{}", flow.scheme, flow.host, flow.path);
    if as_json {
        return output::print_json(&json!({
            "event": if is_fetch { "fetch" } else { "request" }, "time": flow.started.to_string(), "method": flow.method,
            "url": url, "status": flow.status, "duration_ms": millis, "size": flow.response.size,
            "error": Some(&flow.error).filter(|error| !error.is_empty()),
        }));
    }
    let (prefix, target) = if is_fetch { ("fetch ", &url) } else { ("", &flow.path) };
    let line = format!(
        "{} {prefix}{} {} {target}  {} {}  {}",
        flow.started.time_of_day(&time.zone),
        output::cell(&json!(flow.status)),
        flow.method,
        millis.map_or_else(|| "-".to_owned(), |millis| format!("{millis:.1}ms")),
        qd_core::Bytes(flow.response.size),
        flow.error,
    );
    output::print(&format!("{}\n", qd_os::text::escape_line(line.trim_end())));
}
