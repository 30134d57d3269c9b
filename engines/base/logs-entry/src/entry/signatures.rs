//! The units of bare numbers in well-known logs. A log is recognised by the other fields of the same entry.

use qd_core::Unit;

use super::{Entry, units};
use crate::format::{Format, Lookup, phrase};

const NGINX: &str = "body_bytes_sent remote_addr upstream_addr upstream_response_time http_user_agent request_length";
const IIS: &str = "s-ip s-port s-sitename sc-substatus sc-win32-status cs-uri-stem s-action CsMethod";

impl Entry<'_> {
    /// Returns the unit of one of this entry's fields.
    #[inline]
    pub(super) fn unit(&self, name: &str) -> Option<Unit> {
        match units::from_name(name) {
            Some(Unit::UnknownTime) => (self.unit_after_value(name))
                .or_else(|| self.unit_by_signature(name))
                .or(Some(Unit::UnknownTime)),
            None => self.unit_by_signature(name),
            stated => stated,
        }
    }

    pub(super) fn is_json(&self) -> bool {
        self.record.is_none() && self.format.is_some_and(Format::is_json)
    }

    /// Returns the unit in `latency=12 ms`.
    fn unit_after_value(&self, name: &str) -> Option<Unit> {
        if self.is_json() {
            return None;
        }
        let text = self.prose()?;
        let mut pairs = text.match_indices('=').map(|(at, _)| text.split_at(at));
        let (_, value) = pairs.find(|(before, _)| before.rsplit([' ', ',', '(', '[', '{']).next() == Some(name))?;
        phrase::leading_unit(value[1..].trim_start_matches(|c: char| c.is_ascii_digit() || c == '.'))
            .map(|found| found.0)
    }

    /// Whether the entry has one of these space-separated keys, at any depth.
    fn has_key(&self, keys: &str) -> bool {
        if self.is_json() {
            let line = self.head.as_bytes();
            return keys.split(' ').filter(|key| self.head.contains(key)).any(|key| {
                memchr::memmem::find_iter(line, key).any(|at| match (&line[..at], &line[at + key.len()..]) {
                    ([.., b'"' | b'.'], [b'"', rest @ ..] | [b'\\', b'"', rest @ ..]) => {
                        rest.trim_ascii_start().starts_with(b":")
                    }
                    ([.., b' ' | b'"'], [b'=', ..]) => true,
                    _ => false,
                })
            });
        }
        let parts = || self.parsed().fields.iter().flat_map(|field| field.name.split('.'));
        keys.split(' ').any(|key| parts().any(|part| part == key))
    }

    /// Returns the number of decimal places with which a field was written. Of a list, that is the first number's.
    fn decimal_places(&self, name: &str) -> usize {
        let count = |text: &str| {
            let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
            fraction.bytes().take_while(u8::is_ascii_digit).count()
        };
        if let Some(format) = self.format.filter(|_| self.is_json())
            && let Lookup::Found(_, text) = format.field(self.head, name)
        {
            return count(text);
        }
        let Some(field) = self.parsed().fields.iter().rfind(|field| field.name == name) else {
            return 0;
        };
        if let Some(text) = field.span.clone().and_then(|span| self.whole.get(span)) {
            return count(text);
        }
        // A number in an escaped line has no span, and its value has lost the trailing zeros.
        let (line, leaf) = (
            self.joined.unwrap_or(self.head),
            name.rsplit('.').next().unwrap_or(name),
        );
        let written = line.match_indices(leaf).find_map(|(at, _)| {
            let value = line[at + leaf.len()..].trim_start_matches(['\\', '"', ':', '=', ' ']);
            let number = value.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
            let starts_key =
                line[..at].ends_with("\\t") || !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_');
            (starts_key && !number.is_empty()).then_some(number)
        });
        written.map_or_else(|| count(&field.value.as_ref().text()), count)
    }

    #[rustfmt::skip]
    fn unit_by_signature(&self, name: &str) -> Option<Unit> {
        let has = |keys| self.has_key(keys);
        let places = || self.decimal_places(name);
        let leaf = &name[name.bytes().rposition(|c| c == b'.').map_or(0, |dot| dot + 1)..];
        Some(match leaf {
            // The Elastic Common Schema.
            "duration" if name == "event.duration" => Unit::NANOS,
            // Caddy.
            "duration" | "latency" if self.head.contains("http.log.") || has("resp_headers") => Unit::SECONDS,
            // Envoy, and Istio, Contour and the other gateways that are built on it.
            "duration" | "request_duration" | "response_duration"
                if has("response_flags upstream_cluster upstream_service_time") => Unit::MILLIS,
            "upstream_service_time" | "x-envoy-upstream-service-time" => Unit::MILLIS,
            // Lograge.
            "duration" | "view" | "db" if has("controller") && has("action") && has("format view db") => Unit::MILLIS,
            // nginx writes seconds with three decimal places, under any name.
            "request_time" | "upstream_response_time" | "upstream_connect_time" | "upstream_header_time"
                if places() == 3 || has(NGINX) && (places() > 0 || has("body_bytes_sent upstream_addr")) => Unit::SECONDS,
            "rt" | "urt" | "uct" | "uht" | "reqtime" | "apptime" | "upstream_time" | "upstreamtime" | "session_time"
                if places() == 3 => Unit::SECONDS,
            // Of the servers with such a log, only nginx writes fractions.
            "rt" | "urt" | "request_time" | "upstream_response_time"
                if self.format() == "access" && places() > 0 => Unit::SECONDS,
            "rt" if has("status") => Unit::UnknownTime,
            // Zeek and Postfix.
            "duration" if has("conn_state") => Unit::SECONDS,
            "delay" if has("dsn delays") => Unit::SECONDS,
            "duration" | "response_time" | "responsetime" | "resp_time" | "req_time" | "requestTime" | "requesttime"
                if has("body_bytes_sent upstream_addr upstreamtime upstream_response_time request_time")
                    && places() == 3 => Unit::SECONDS,
            // Traefik.
            "Duration" | "OriginDuration" | "Overhead" if has("DownstreamStatus OriginDuration RouterName") => Unit::NANOS,
            // pino-http, Fastify, hapi, express-winston and Kibana.
            "responseTime" if has("res req reqId") => Unit::MILLIS,
            // restify and Echo.
            "latency" if has("_audit") => Unit::MILLIS,
            "latency" if has("latency_human") => Unit::NANOS,
            // Kong, APISIX, Tyk and Amazon API Gateway.
            "request" | "proxy" | "kong" if name.contains("latencies.") && has("kong") => Unit::MILLIS,
            "latency" | "upstream_latency" | "apisix_latency" if has("apisix_latency route_id") => Unit::MILLIS,
            "latency_total" | "upstream_latency" | "RequestTime" if has("api_id APIID") => Unit::MILLIS,
            "responseLatency" | "integrationLatency" => Unit::MILLIS,
            // AWS's load balancers.
            "request_processing_time" | "target_processing_time" | "backend_processing_time"
            | "response_processing_time" if has("elb elb_status_code") => Unit::SECONDS,
            // The W3C's draft has seconds, as CloudFront, Tomcat and WebLogic do. IIS and ProxySG have whole milliseconds.
            "time-taken" | "time_taken" | "time-to-first-byte" if has("x-edge-location x_edge_location") => Unit::SECONDS,
            "time-taken" if places() > 0 => Unit::SECONDS,
            "time-taken" | "TimeTaken" if has(IIS) => Unit::MILLIS,
            // Azure's Front Door and Application Gateway v2, and then Application Gateway v1.
            "timeTaken" if has("trackingReference serverResponseLatency transactionId") && has("requestUri") => Unit::SECONDS,
            "timeTaken" if self.head.contains("ApplicationGatewayRole") && places() == 0 => Unit::MILLIS,
            // Fastly's templates, and Cloudflare.
            "time_elapsed" if has("is_tls service_id response_state cache_status") && places() == 0 => Unit::MICROS,
            "OriginResponseTime" => Unit::NANOS,
            // Serilog's request logging, and ASP.NET Core's HTTP logging.
            "Elapsed" if has("RequestPath") && has("StatusCode") => Unit::MILLIS,
            "Duration" if self.head.contains("HttpLoggingMiddleware") => Unit::MILLIS,
            // logback-access, chi's httplog and Sidekiq.
            "elapsed_time" if has("requested_uri requested_url") => Unit::MILLIS,
            "elapsed" if name == "httpResponse.elapsed" => Unit::MILLIS,
            "elapsed" | "duration" if has("jid") => Unit::SECONDS,
            // MySQL and its relatives, Prometheus, Vitess, Solr, Elasticsearch and CockroachDB.
            "Query_time" | "Lock_time" => Unit::SECONDS,
            "query_time" | "lock_time" if has("rows_examined") => Unit::SECONDS,
            "execTotalTime" if has("evalTotalTime") => Unit::SECONDS,
            "TotalTime" if has("ShardQueries") => Unit::SECONDS,
            "QTime" => Unit::MILLIS,
            "took" if has("timed_out") => Unit::MILLIS,
            "Age" if has("Statement") && has("EventType") => Unit::MILLIS,
            _ => return None,
        })
    }
}
