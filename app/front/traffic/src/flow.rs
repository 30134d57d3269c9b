//! Presents a request of any protocol as a redacted flow, for the proxy's lists, filters and exports.

use std::{net::SocketAddr, time::Duration};

use qd_core::{
    Bytes, Fields, Schema, ValueRef,
    filter::FieldType::{Bool, Keyword, Number, Text},
};
use qd_flows::FlowOrigin;
use qd_kit::Line;
use qd_os::text::escape_line;
use qd_pane::view::known_fields;
use qd_proxy_content::Rules;
use qd_proxy_policy::Class;
use qd_proxy_telemetry::{
    Flow,
    export::{redacted_target, redacted_value},
};
use qd_redact::Redactor;
use qd_traffic::{Meanwhile, Outcome, Protocol, Request, Status};

use crate::{meanwhile, text};

/// Returns the proxy's filter fields, with those of other protocols.
pub(crate) fn schema() -> Schema {
    qd_proxy_telemetry::schema()
        .with("shape", Keyword, "the path or statement without its IDs and literals")
        .with("slow", Bool, "whether the service received it and took at least 50 ms")
        .with("failed", Bool, "whether it counts as an error")
        .with(
            "statement",
            Text,
            "the SQL statement or Redis command, without literals",
        )
        .with(
            "error",
            Keyword,
            "a database's error code, or why there was no response",
        )
        .with("rows", Number, "the rows returned or changed")
        .with("pid", Number, "the service's process")
        .with("caller", Keyword, "the local service that sent it")
        .with(
            "protocol",
            Keyword,
            "http1, http2, grpc, postgres, mysql, redis, tls, unknown",
        )
        .with_values(
            "protocol",
            ["http1", "http2", "grpc", "postgres", "mysql", "redis", "tls", "unknown"],
        )
}

fn redact_shape(shape: &mut String) {
    *shape = Redactor::configured().text(shape).into_owned();
}

pub(crate) fn redact_status(status: &mut Status) {
    for service in &mut status.services {
        let pending = service.pending.iter_mut().filter_map(|it| it.operation.shape.as_mut());
        service
            .shapes
            .iter_mut()
            .map(|it| &mut it.shape)
            .chain(service.routes.iter_mut().map(|route| &mut route.shape))
            .chain(pending)
            .for_each(redact_shape);
    }
}

/// Redacts the URL, headers and trailers. As in the proxy, bodies are redacted when they are shown or exported.
fn redact(mut flow: Flow) -> Flow {
    let rules = Rules::default().with_redactor(Redactor::configured());
    flow.path = String::from_utf8_lossy(&redacted_target(flow.path.as_bytes(), &rules)).into_owned();
    flow.host = rules
        .redact(flow.host.rsplit('@').next().unwrap_or_default())
        .into_owned();
    for message in [&mut flow.request, &mut flow.response] {
        for (name, value) in message.headers.iter_mut().chain(&mut message.trailers) {
            *value = redacted_value(name.as_bytes(), value, &rules).into_owned();
        }
    }
    flow
}

/// The facts about a request that a [`Flow`] has no field for.
#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) request: Request,
    is_http: bool,
}

impl Origin {
    /// Returns the calls during a slow request, and its duration.
    fn meanwhile(&self) -> Option<(&Meanwhile, Duration)> {
        self.request.meanwhile.as_deref().zip(self.request.operation.duration)
    }
}

/// A request as a flow. Its route is its shape, and so is its path unless it is HTTP.
pub(crate) struct RequestFlow {
    pub(crate) flow: Flow,
    pub(crate) origin: Origin,
}

impl From<Request> for RequestFlow {
    fn from(mut request: Request) -> Self {
        let mut shape = request.shape();
        redact_shape(&mut shape);
        for group in request.meanwhile.iter_mut().flat_map(|meanwhile| &mut meanwhile.calls) {
            redact_shape(&mut group.shape);
        }
        let mut flow = request.flow.take().map(|flow| redact(*flow)).unwrap_or_default();
        let is_http = !flow.method.is_empty() && !flow.path.is_empty();
        if !is_http {
            flow.path.clone_from(&shape);
        }
        flow.route = shape;
        // A log has no client's port.
        let address = |text: &str| {
            text.parse()
                .ok()
                .or_else(|| Some(SocketAddr::new(text.parse().ok()?, 0)))
        };
        flow.src = request.client.as_deref().and_then(address);
        let operation = &request.operation;
        (flow.started, flow.duration) = (operation.start, operation.duration);
        flow.endpoint = request.server.clone().unwrap_or_default();
        flow.class = match operation.outcome {
            Outcome::Succeeded => Some(Class::Success),
            Outcome::Failed => Some(Class::Failure),
            Outcome::Unknown => None,
        };
        if !is_http && request.is_failed() {
            flow.error = operation.status.clone().unwrap_or_default();
        } else if flow.host.is_empty() && request.log.is_some() {
            flow.host = request.server.clone().unwrap_or_else(|| "localhost".to_owned());
        }
        flow.changed();
        Self {
            flow,
            origin: Origin { request, is_http },
        }
    }
}

impl Fields for RequestFlow {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let own = self.origin.text_field(name).map(ValueRef::Str);
        own.or_else(|| self.origin.field(&self.flow, name))
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.flow.search(found)
    }
}

/// Returns the result in a word or two: a status, an error code, `ok`, or `-` if it is unknown.
pub(crate) fn status_text(flow: &Flow) -> String {
    match (flow.grpc, flow.status, flow.class) {
        (Some(code), ..) => code.to_string(),
        (.., Some(Class::Failure)) if !flow.error.is_empty() => flow.error.clone(),
        (.., None) => "-".to_owned(),
        (_, Some(status), _) => status.to_string(),
        (.., Some(Class::Success)) => "ok".to_owned(),
        (.., Some(Class::Failure)) => "no response".to_owned(),
    }
}

impl FlowOrigin for Origin {
    fn field<'a>(&self, flow: &'a Flow, name: &str) -> Option<ValueRef<'a>> {
        let request = &self.request;
        match name {
            "shape" => flow.field("route"),
            "statement" => flow.field("route").filter(|_| !self.is_http),
            "url" if !self.is_http => None,
            "failed" => Some(ValueRef::Bool(request.is_failed())),
            "protocol" => Some(ValueRef::Str(request.operation.protocol.as_str())),
            "source" => Some(ValueRef::Str(if request.log.is_some() { "log" } else { "probe" })),
            "size" => request.size.map(|size| ValueRef::Bytes(Bytes(size))),
            "request.size" if request.log.is_some() || !self.is_http => None,
            "slow" => Some(ValueRef::Bool(request.is_slow())),
            "rows" => request.operation.rows.map(ValueRef::Uint),
            "pid" => request.pid.map(|pid| ValueRef::Uint(pid.into())),
            "src" if let Some(ValueRef::Str(text)) = flow.field(name) => {
                Some(ValueRef::Str(text.strip_suffix(":0").unwrap_or(text)))
            }
            _ => flow.field(name),
        }
    }

    fn text_field(&self, name: &str) -> Option<&str> {
        self.request.caller.as_deref().filter(|_| name == "caller")
    }

    fn http_version(&self) -> &'static str {
        match self.request.operation.protocol {
            Protocol::Http1 => "HTTP/1.1",
            Protocol::Http2 | Protocol::Grpc => "HTTP/2.0",
            protocol => protocol.as_str(),
        }
    }

    fn is_outbound(&self) -> bool {
        self.request.is_outgoing
    }

    fn is_http(&self) -> bool {
        self.is_http
    }

    fn error_detail(&self) -> &'static str {
        if self.request.is_failed() {
            "the request failed"
        } else {
            "the probe did not see the whole response"
        }
    }

    fn response_preface(&self) -> Vec<Line> {
        self.meanwhile()
            .map_or_else(Vec::new, |(calls, time)| meanwhile::brief_lines(calls, time))
    }

    fn timing(&self, flow: &Flow) -> Vec<Line> {
        let (request, operation) = (&self.request, &self.request.operation);
        let waits = if operation.waits_by_design {
            ", waits by design"
        } else {
            ""
        };
        let mut lines = Vec::from_iter(known_fields([
            ("status", Some(escape_line(&status_text(flow)))),
            (
                "reply",
                operation
                    .status
                    .clone()
                    .filter(|_| operation.protocol == Protocol::Redis && !request.is_failed()),
            ),
            ("duration", Some(text::duration(flow.duration) + waits)),
            ("not decoded", operation.undecoded.map(|reason| reason.to_string())),
            ("rows", operation.rows.map(|rows| rows.to_string())),
            ("response", request.size.map(|size| Bytes(size).to_string())),
            ("caller", request.caller.as_deref().map(escape_line)),
            ("client", request.client.as_deref().map(escape_line)),
            ("server", request.server.as_deref().map(escape_line)),
            ("process", request.pid.map(|pid| pid.to_string())),
        ]));
        if let Some((calls, time)) = self.meanwhile() {
            lines.push(Line::new());
            lines.extend(meanwhile::lines(calls, time));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use qd_core::Filter;
    use qd_kit::format::filter_value;

    use super::*;

    #[test]
    fn the_calls_during_a_request_are_redacted() {
        let (mut request, mut call) = (Request::default(), qd_traffic::CallGroup::default());
        call.shape = "GET /reset;password=marmalade".to_owned();
        request.meanwhile.get_or_insert_default().calls.push(call);
        request.operation.duration = Some(Duration::from_secs(1));
        let text = format!("{:?}", RequestFlow::from(request).origin.response_preface());
        assert!(text.contains("GET /reset") && !text.contains("marmalade"), "{text}");
    }

    #[test]
    fn a_grpc_status_is_redacted() {
        let mut flow = Flow::default();
        flow.response.trailers = vec![("grpc-message".to_owned(), b"bad%20password%3Dplum4711".to_vec())];
        assert_eq!(redact(flow).response.trailers[0].1, b"bad%20password%3D[redacted]");
    }

    #[test]
    fn the_filter_of_a_shape_matches_no_other() {
        let filter = format!("shape:{}", filter_value("SELECT * FROM \"t\""));
        let filter = Filter::checked(&filter, &schema(), &qd_kit::now()).unwrap();
        let matches = [
            "SELECT * FROM \"t\"",
            "SELECT a FROM \"t\"",
            "SELECT * FROM \"t\" LIMIT ?",
        ]
        .map(|shape| {
            let mut request = Request::default();
            request.operation.shape = Some(shape.to_owned());
            filter.matches(&RequestFlow::from(request))
        });
        assert_eq!(matches, [true, false, false]);
    }
}
