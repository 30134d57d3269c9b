//! `qd probe http`.

use std::time::{Duration, Instant};

use qd_command::{Cli, Failure};
use qd_core::Bytes;
use qd_probe_http::{Config, HttpProbe, ObservedFlow, Stats, listener_of, schema};
use qd_probe_loader::{Capability, Progress, require};
use qd_proxy_telemetry::{Flow, export::redact_flow};
use serde_json::{Value, json};

use super::common::{BudgetArgs, CommonArgs, Run, load_failure};
use crate::or_dash;

const STATS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, clap::Args)]
pub(super) struct HttpArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Trace the process that listens on this TCP port, with its children
    #[arg(long, value_name = "PORT", conflicts_with_all = ["pid", "command"], value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Also show HTTPS, by tracing the process's OpenSSL library; needs --pid or --port
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    budget: BudgetArgs,
}

pub(super) fn run(cli: &Cli, args: &HttpArgs) -> Result<(), Failure> {
    let common = &args.common;
    if args.tls && common.target().pid.is_none() && args.port.is_none() {
        return Err(Failure::usage("--tls needs --pid or --port, to find the TLS library"));
    }
    if common.opens_pane() {
        let settings = [
            ("port", args.port.map(|port| port.to_string())),
            ("tls", args.tls.then(|| "true".to_owned())),
            args.budget.setting(),
        ];
        return common.open_pane(cli, "http", &settings);
    }
    let mut run = Run::new(&common.output, &schema())?;
    let mut target = common.target();
    if let Some(port) = args.port {
        require(&Capability::TRACING).map_err(load_failure)?;
        target.pid = Some(listener_of(port).map_err(load_failure)?);
    }
    let mut probe = HttpProbe::start(&target, args.tls, Config::default()).map_err(load_failure)?;
    probe.set_budget(args.budget.or_default(!common.target.command.is_empty()));
    match args.port {
        // Without start ticks, a restarted probe follows whichever process listens then.
        Some(_) => run.announce(target.to_string(), None),
        None => run.attached(common)?,
    }
    let mut printer = Printer {
        run,
        is_supervised: common.output.supervised.is_some(),
        has_tls: args.tls,
        printed: 0,
        previous: None,
    };
    printer.stats(probe.stats());
    let mut reported_at = Instant::now();
    while printer.run.tick(&mut probe) {
        printer.flows(probe.poll().map_err(load_failure)?);
        if reported_at.elapsed() >= STATS_INTERVAL {
            reported_at = Instant::now();
            printer.stats(probe.stats());
        }
    }
    printer.flows(probe.finish());
    printer.finish(&probe)
}

struct Printer {
    run: Run,
    /// Whether a pane reads the output. Its lines are `{"flow": …}` with the whole flow, and `{"stats": …}`.
    is_supervised: bool,
    has_tls: bool,
    printed: u64,
    previous: Option<Stats>,
}

impl Printer {
    fn flows(&mut self, flows: Vec<ObservedFlow>) {
        for mut observed in flows {
            if !self.run.accepts(&observed) {
                continue;
            }
            self.printed += 1;
            let flow = &mut observed.flow;
            (flow.host, flow.path) = redact_url(&flow.host, &flow.path);
            if self.is_supervised {
                self.run.write(&format!("{{\"flow\":\"{}\"}}\n", observed.encode()));
            } else if self.run.args.json {
                self.run.print_event(to_json(&observed));
            } else {
                self.run.print_line(&to_line(&observed));
            }
        }
    }

    /// Sends changed totals to the pane, or else explains each kind of missing traffic when it first occurs.
    fn stats(&mut self, mut stats: Stats) {
        if let Some(request) = &mut stats.oldest_pending {
            request.path = redact_url("", &request.path).1;
        }
        let previous = self.previous.replace(stats.clone());
        if self.is_supervised {
            if previous.as_ref() != Some(&stats) {
                self.run.write(&format!("{}\n", json!({ "stats": stats })));
            }
            return;
        }
        if self.has_tls && previous.is_none() && stats.tls_libraries.is_empty() {
            self.run
                .notice("the process has not loaded OpenSSL so far; Go's TLS, rustls and Java's cannot be decoded");
        }
        let previous = previous.unwrap_or_default();
        for library in stats.tls_libraries.iter().skip(previous.tls_libraries.len()) {
            self.run.notice(format!("decoding TLS in {library}"));
        }
        if !self.has_tls && previous.tls_connections == 0 && stats.tls_connections > 0 {
            self.run
                .notice("TLS connections are not decoded; add --tls if the process uses OpenSSL");
        }
        if previous.http2_connections == 0 && stats.http2_connections > 0 {
            self.run.notice("HTTP/2 connections are not decoded");
        }
    }

    fn finish(mut self, probe: &HttpProbe) -> Result<(), Failure> {
        let stats = probe.stats();
        self.stats(stats.clone());
        if !self.is_supervised {
            self.run.notices(stats.undecoded().into_iter().chain(stats.losses()));
        }
        let plural = if self.printed == 1 { "" } else { "s" };
        self.run
            .finish_with(probe, &format!("{} request{plural}", self.printed))
    }
}

/// Returns the host and the path without their secrets.
fn redact_url(host: &str, path: &str) -> (String, String) {
    let url = Flow {
        host: host.to_owned(),
        path: path.to_owned(),
        ..Flow::default()
    };
    let redacted = redact_flow(&url).value;
    (redacted.host, redacted.path)
}

/// Returns the fields of `qd proxy tap --json`, with `role` and `pid`.
fn to_json(ObservedFlow { flow, observation }: &ObservedFlow) -> Value {
    let mut value = json!({
        "id": flow.id,
        "time": flow.started.to_string(),
        "method": flow.method,
        "scheme": flow.scheme,
        "host": flow.host,
        "path": flow.path,
        "status": flow.status,
        "duration_ms": flow.duration.map(|duration| duration.as_secs_f64() * 1e3),
        "size": observation.has_size().then_some(flow.response.size),
        "request_size": (!observation.is_request_partial).then_some(flow.request.size),
        "role": observation.role.as_str(),
        "pid": observation.pid,
    });
    let optional = [
        ("endpoint", flow.endpoint.clone()),
        ("src", flow.src.map(|src| src.to_string()).unwrap_or_default()),
        ("tls", flow.tls.clone().unwrap_or_default()),
        ("error", flow.error.clone()),
    ];
    for (name, text) in optional.into_iter().filter(|(_, text)| !text.is_empty()) {
        value[name] = text.into();
    }
    value
}

fn to_line(ObservedFlow { flow, observation }: &ObservedFlow) -> String {
    let millis = flow.duration.map(|duration| duration.as_secs_f64() * 1e3);
    let url = if flow.method == "CONNECT" {
        &flow.path
    } else {
        flow.url()
    };
    let line = format!(
        "{} {} {} {} {url}  {} {}  {} > {}  {}",
        flow.started,
        observation.role.as_str(),
        or_dash(flow.status.map(|status| status.to_string())),
        flow.method,
        or_dash(millis.map(|millis| format!("{millis:.1}ms"))),
        or_dash(observation.has_size().then(|| Bytes(flow.response.size).to_string())),
        or_dash(flow.src.map(|src| src.to_string())),
        or_dash(Some(flow.endpoint.clone())),
        flow.error,
    );
    line.trim_end().to_owned()
}
