//! The texts around the tables: the status line, banners, and explanations of empty tabs.

use qd_flows::{LIVE, endpoint_name, summary_line};
use qd_kit::{
    Line,
    format::{count, plural},
    line,
};
use qd_proxy::{EndpointView, Plan, Snapshot, plan::Forward};
use qd_ui::Role;

use super::{
    Context, ProxyView,
    rows::{CONNECTIONS, ENDPOINTS, ERRORS, Item, PATHS, ROUTES, WORKER_LOG, WORKERS},
};

const SEPARATOR: &str = " \u{b7} ";

pub(super) fn addresses(snapshot: &Snapshot) -> String {
    Vec::from_iter(snapshot.listeners.iter().map(|listener| listener.address.as_str())).join(", ")
}

/// Returns the arguments that follow `curl -x ADDRESS`, if the first listener is a forward proxy.
pub(super) fn forward_example(plan: &Plan) -> Option<String> {
    plan.listeners
        .first()
        .filter(|listener| listener.forward == Forward::On)?;
    Some(match crate::settings::ca_certificate(plan) {
        Some(path) => format!("--cacert {} URL", qd_os::text::shell_quote(&path.to_string_lossy())),
        None => "URL".to_owned(),
    })
}

/// Returns one line for each injected fault, and one for all hold rules.
pub(super) fn banners(snapshot: &Snapshot) -> Vec<Line> {
    let mut lines = Vec::new();
    for fault in &snapshot.faults {
        let route = fault.route.as_ref().map_or(String::new(), |name| format!(" on {name}"));
        let text = format!(
            "{} for {:.0}%{route}, injected into {} of {} requests, expires in {:.0} s",
            fault.action, fault.percent, fault.injected, fault.matched, fault.expires
        );
        let label = format!("fault {}: ", fault.id);
        lines.push(vec![(label, Role::TextError), (text, Role::TextWarn)]);
    }
    if !snapshot.holds.is_empty() {
        let mut text = format!("{} held", plural(snapshot.held.len() as u64, "flow"));
        let skipped: u64 = snapshot.holds.iter().map(|rule| rule.passed).sum();
        if skipped > 0 {
            text += &format!(", {} not held because of the limit", count(skipped));
        }
        text += if snapshot.held.is_empty() {
            "; remove the rules in the menu (a)"
        } else {
            "; H lists them"
        };
        let rules = plural(snapshot.holds.len() as u64, "hold rule");
        lines.push(vec![(format!("{rules}: "), Role::TextWarn), (text, Role::Text)]);
    }
    lines
}

fn endpoint_summary(endpoint: &EndpointView) -> String {
    // A breaker that uses the success rate can open without consecutive failures.
    let cause = match endpoint.streak {
        0 => "a low success rate".to_owned(),
        n => plural(n.into(), "consecutive failure"),
    };
    let mut parts = vec![match (endpoint.breaker, endpoint.next_probe) {
        ("open", Some(left)) => format!("ejected after {cause}, next probe in {} s", left.ceil()),
        ("open", None) => format!("ejected after {cause}, the next request probes it"),
        ("probing", _) => "a probe request is checking whether it has recovered".to_owned(),
        _ => format!(
            "{} requests, {} failed",
            count(endpoint.requests),
            count(endpoint.failures)
        ),
    }];
    if endpoint.trips > 0 {
        parts.push(plural(endpoint.trips, "ejection"));
    }
    if endpoint.connect_failures > 0 {
        let (failed, all) = (count(endpoint.connect_failures), count(endpoint.connects));
        parts.push(format!("{failed} of {all} connection attempts failed"));
    }
    if let Some(error) = &endpoint.health_error {
        parts.push(format!("health check failed: {error}"));
    }
    format!("{}: {}", endpoint_name(&endpoint.address), parts.join(SEPARATOR))
}

impl ProxyView {
    pub(super) fn status_line(&self, cx: &Context) -> Line {
        let snapshot = self.handle.snapshot();
        for listener in &snapshot.listeners {
            if let Some(error) = &listener.tls_problem {
                let text = format!("{} keeps its old certificate: {error}", listener.name);
                return line(text, Role::TextWarn);
            }
        }
        if let Some(Item::Endpoint(endpoint)) = cx.selected() {
            return line(endpoint_summary(endpoint), Role::TextDim);
        }
        let errors = snapshot.errors.iter().map(|error| (error.cause, error.count));
        if let Some(summary) = self.flows.summary(cx.tab(), errors) {
            return summary;
        }
        let totals = self.store.counts();
        let (total, stored, dropped) = (totals.total, totals.stored, totals.dropped);
        let is_ejected = |endpoint: &&EndpointView| endpoint.breaker != "closed";
        let ejected = snapshot.endpoints.iter().filter(is_ejected).count() as u64;
        let requests = plural(totals.requests, "request");
        let connections = plural(snapshot.connection_count as u64, "open connection");
        let errors = match totals.errors {
            0 => String::new(),
            errors => format!(", {}", plural(errors, "error")),
        };
        let mut text = format!("{}: {requests}{errors}, {connections}", addresses(&snapshot));
        if let Some(summary) = super::cache::summary(&snapshot.caches) {
            text += &format!("{SEPARATOR}{summary}");
        }
        let ejected_label = format!("of {} endpoints ejected", snapshot.endpoints.len());
        let refused = snapshot.listeners.iter().map(|listener| listener.refused).sum();
        let counts = [
            (ejected, ejected_label.as_str()),
            (self.flows.running_count() as u64, "unfinished (O)"),
            (refused, "connections refused"),
            (if total > stored { stored } else { 0 }, "newest flows stored"),
            (dropped, "flows not captured"),
            (self.flows.mark_count() as u64, "marked"),
        ];
        summary_line(text, &counts, ejected > 0 || dropped > 0)
    }

    pub(super) fn empty_reason(&self, tab: usize) -> String {
        let snapshot = self.handle.snapshot();
        let address = snapshot.listeners.first().map_or("", |listener| &listener.address);
        if let Some(text) = self.flows.empty_text(tab) {
            return text;
        }
        let counts = self.store.counts();
        match tab {
            LIVE | PATHS | ERRORS if counts.total > 0 && counts.stored == 0 => "the flows were cleared".to_owned(),
            LIVE | PATHS => match address.strip_prefix("unix:") {
                Some(path) => format!("no request yet \u{b7} try: curl --unix-socket {path} http://x/"),
                None if let Some(rest) = &self.example => {
                    format!("no request yet \u{b7} try: curl -x {address} {rest}")
                }
                None => format!("no request yet \u{b7} try: curl http://{address}/"),
            },
            ERRORS => "no failed requests".to_owned(),
            ROUTES => "no request has matched a route yet".to_owned(),
            ENDPOINTS => "no endpoints: a forward proxy connects to the host that each request names".to_owned(),
            CONNECTIONS => format!("no open connections \u{b7} listening on {address}"),
            WORKERS => "no Workers \u{b7} E on a flow adds a handler to its route".to_owned(),
            WORKER_LOG => "no Worker has logged anything".to_owned(),
            _ => "no flows are held".to_owned(),
        }
    }
}
