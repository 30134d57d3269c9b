//! `qd probe http`.

use std::{
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use qd_command::{Cli, Failure};
use qd_core::Bytes;
use qd_probe_http::{ObservedFlow, ObservedOperation, PendingRequest, Stats, TrafficConfig, TrafficProbe, listener_of};
use qd_probe_loader::{Capability, Progress, require};
use qd_probe_protocols::Protocol;
use serde_json::{Value, json};

use super::common::{BudgetArgs, CommonArgs, Run, load_failure};
use crate::{
    or_dash,
    protocols::{ProtocolCounts, ProtocolName, unlisted},
    request::{Request, RequestKind, redact_url, schema, status_text},
};

const STATS_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, clap::Args)]
pub(super) struct HttpArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Trace the process that listens on this TCP port, with its children
    #[arg(long, value_name = "PORT", conflicts_with_all = ["pid", "command"], value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Also decode TLS connections, by tracing the process's OpenSSL library; needs --pid or --port
    #[arg(long)]
    tls: bool,
    /// List these protocols, separated by commas; http is http1, http2 and grpc (default: all in a pane or on a terminal,
    /// http with --json, --count or redirected output)
    #[arg(long, value_name = "NAME", value_delimiter = ',', ignore_case = true)]
    protocol: Vec<ProtocolName>,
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
            ("protocol", ProtocolName::to_option(&args.protocol)),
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
    let config = TrafficConfig {
        has_tls: args.tls,
        ..TrafficConfig::default()
    };
    let mut probe = TrafficProbe::start(&target, config).map_err(load_failure)?;
    let output = &common.output;
    let is_script =
        output.supervised.is_none() && (output.json || output.count.is_some() || !io::stdout().is_terminal());
    let protocols = ProtocolName::expand(match args.protocol.as_slice() {
        [] if is_script => &[ProtocolName::Http],
        [] => &[ProtocolName::All],
        names => names,
    });
    if let Some(protocols) = &protocols {
        probe.follow_only(protocols);
    }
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
        protocols,
        needs_url: is_script && args.protocol.is_empty(),
        unlisted: ProtocolCounts::new(),
        has_noted_unlisted: false,
        last_id: 0,
        has_other_protocols: false,
        printed: 0,
        previous: None,
    };
    printer.stats(&probe);
    let mut reported_at = Instant::now();
    while printer.run.tick(&mut probe) {
        printer.requests(probe.poll().map_err(load_failure)?);
        if reported_at.elapsed() >= STATS_INTERVAL {
            reported_at = Instant::now();
            printer.stats(&probe);
        }
    }
    printer.requests(probe.finish());
    printer.finish(&probe)
}

struct Printer {
    run: Run,
    /// Whether a pane reads the output. Its lines are `{"request": [flow, origin]}`, and `{"stats": …}`.
    is_supervised: bool,
    has_tls: bool,
    /// The protocols to list; `None` for all.
    protocols: Option<Vec<Protocol>>,
    /// Whether to leave out HTTP/2 requests whose method or path is unknown, which a script may not expect.
    needs_url: bool,
    unlisted: ProtocolCounts,
    has_noted_unlisted: bool,
    /// Whether a request was selected that is not HTTP/1.
    has_other_protocols: bool,
    last_id: u64,
    printed: u64,
    previous: Option<Stats>,
}

impl Printer {
    fn requests(&mut self, operations: Vec<ObservedOperation>) {
        for mut request in operations.into_iter().map(Request::new) {
            let protocol = request.origin.protocol;
            let is_selected = self.protocols.as_ref().is_none_or(|all| all.contains(&protocol));
            if !is_selected || self.needs_url && request.origin.kind != RequestKind::Http {
                *self.unlisted.entry(protocol).or_default() += 1;
                continue;
            }
            self.has_other_protocols |= protocol != Protocol::Http1;
            self.last_id += 1;
            request.flow.id = self.last_id;
            if !self.run.accepts(&request) {
                continue;
            }
            self.printed += 1;
            request.redact_url();
            if self.is_supervised {
                let (flow, observation) = (request.flow, request.origin.observation);
                let (flow, origin) = (ObservedFlow { flow, observation }.encode(), json!(request.origin));
                self.run.write(&format!("{{\"request\":[\"{flow}\",{origin}]}}\n"));
            } else if self.run.args.json {
                self.run.print_event(to_json(&request));
            } else {
                self.run.print_line(&to_line(&request));
            }
        }
    }

    /// Sends changed totals to the pane, or else explains each kind of missing traffic when it first occurs.
    fn stats(&mut self, probe: &TrafficProbe) {
        let mut stats = probe.stats();
        if let Some(request) = &mut stats.oldest_pending {
            request.path = redact_url("", &request.path).1;
        }
        if self.is_supervised {
            add_pending(&mut stats, probe.pending());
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
        if !self.has_noted_unlisted
            && let Some(text) = self.unlisted(probe)
        {
            self.has_noted_unlisted = true;
            self.run.notice(text);
        }
    }

    fn unlisted(&self, probe: &TrafficProbe) -> Option<String> {
        let mut connections = probe.unfollowed().clone();
        // These have a message of their own.
        connections.remove(&Protocol::Tls);
        unlisted(&self.unlisted, &connections)
    }

    fn finish(mut self, probe: &TrafficProbe) -> Result<(), Failure> {
        let stats = probe.stats();
        self.has_noted_unlisted = true;
        self.stats(probe);
        if !self.is_supervised {
            self.run.notices(stats.undecoded().into_iter().chain(stats.losses()));
            if self.has_other_protocols && stats.lost_events > 0 {
                self.run
                    .notice("dropped chunks may have held more requests: only those of HTTP/1 are counted as lost");
            }
            self.run.notices(self.unlisted(probe));
        }
        let plural = if self.printed == 1 { "" } else { "s" };
        self.run
            .finish_with(probe, &format!("{} request{plural}", self.printed))
    }
}

/// Adds the decoded requests of other protocols to the pending ones of HTTP/1.
fn add_pending(stats: &mut Stats, pending: Vec<ObservedOperation>) {
    for operation in pending.into_iter().map(|observed| observed.operation) {
        let is_counted = operation.protocol != Protocol::Http1 && !operation.waits_by_design;
        let Some(shape) = operation.shape.filter(|_| is_counted) else {
            continue;
        };
        stats.pending += 1;
        if stats
            .oldest_pending
            .as_ref()
            .is_none_or(|oldest| operation.start < oldest.started)
        {
            stats.oldest_pending = Some(PendingRequest {
                started: operation.start,
                method: operation.protocol.to_string(),
                path: redact_url("", &shape).1,
            });
        }
    }
}

/// Returns the fields of `qd proxy tap --json`, with the probe's own.
fn to_json(Request { flow, origin }: &Request) -> Value {
    let (observation, is_http) = (&origin.observation, origin.kind == RequestKind::Http);
    let mut value = json!({
        "id": flow.id,
        "time": flow.started.to_string(),
        "protocol": origin.protocol_name(flow),
        "method": (origin.kind != RequestKind::Undecoded).then_some(&flow.method),
        "scheme": is_http.then_some(&flow.scheme),
        "host": is_http.then_some(&flow.host),
        "path": is_http.then_some(&flow.path),
        "status": flow.status,
        "class": flow.class.map(|class| class.as_str()),
        "duration_ms": flow.duration.map(|duration| duration.as_secs_f64() * 1e3),
        "size": observation.has_size().then_some(flow.response.size),
        "request_size": (!observation.is_request_partial).then_some(flow.request.size),
        "role": observation.role.as_str(),
        "pid": observation.pid,
    });
    if origin.protocol == Protocol::Grpc {
        value["grpc_status"] = json!(flow.grpc.map(|code| code.0.to_string()));
    }
    if !is_http {
        value["statement"] = json!((origin.kind == RequestKind::Statement).then_some(&flow.path));
        value["rows"] = json!(origin.rows);
    }
    if let Some(reason) = origin.undecoded {
        value["undecoded"] = json!(reason);
    }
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

fn to_line(Request { flow, origin }: &Request) -> String {
    let observation = &origin.observation;
    let millis = flow.duration.map(|duration| duration.as_secs_f64() * 1e3);
    let (method, target) = match origin.kind {
        RequestKind::Http if flow.method == "CONNECT" => (flow.method.as_str(), flow.path.as_str()),
        RequestKind::Http => (flow.method.as_str(), flow.url()),
        _ => (origin.protocol.as_str(), flow.path.as_str()),
    };
    let line = format!(
        "{} {} {} {method} {target}  {} {}  {} > {}  {}",
        flow.started,
        observation.role.as_str(),
        status_text(flow),
        or_dash(millis.map(|millis| format!("{millis:.1}ms"))),
        or_dash(observation.has_size().then(|| Bytes(flow.response.size).to_string())),
        or_dash(flow.src.map(|src| src.to_string())),
        or_dash(Some(flow.endpoint.clone())),
        flow.error,
    );
    line.trim_end().to_owned()
}
