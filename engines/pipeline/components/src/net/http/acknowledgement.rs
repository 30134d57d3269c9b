//! Distinguishes a receiver's acknowledgement from other 2xx responses, such as a gateway's sign-in page.

use std::sync::LazyLock;

use http::{StatusCode, header::CONTENT_TYPE};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use prost::Message;
use regex::bytes::Regex;
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use super::HttpResponse;
use crate::net::request::Verdict;

/// Loki's default `block_ingestion_status_code`. It has stored nothing.
const INGESTION_BLOCKED: u16 = 260;
/// The tag of `partial_success`, which is the only field of an OTLP response.
const PARTIAL_SUCCESS_TAG: u8 = 0x0a;

/// A password field, or a title such as `Sign in`, `Log in to Example` or `SSO Login`.
static SIGN_IN: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r#"(?i-u)<input[^>]*type=["']?password|<title[^>]*>[^<]*\b(sign|log)[ -]?(in|on)\b"#).ok()
});

/// The 2xx responses by which a kind of receiver confirms a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Acknowledgement {
    /// Any response, even a web page.
    Any,
    /// Any response except a sign-in page, for receivers without a defined one.
    #[default]
    NotSignIn,
    /// No content: an empty body, `{}` or `OK`.
    Empty,
    /// Also a JSON object without an error, for protocols that leave the body to the implementation.
    EmptyOrJson,
    /// OTLP's export response, as protobuf or JSON.
    Otlp,
    /// Axiom's ingest status.
    Axiom,
}

impl Acknowledgement {
    /// Returns whether the body has to be understood, and so must not be compressed.
    pub(crate) fn has_defined_body(self) -> bool {
        !matches!(self, Self::Any | Self::NotSignIn)
    }

    /// Returns the verdict of a 2xx response, or `None` if it is not this acknowledgement.
    pub(super) fn verdict(self, response: &HttpResponse) -> Option<Verdict> {
        let body = &*response.body;
        let is_confirmed = match self {
            _ if response.status.as_u16() == INGESTION_BLOCKED => false,
            Self::Any => true,
            Self::NotSignIn => !response.is_sign_in_page(),
            _ if response.status > StatusCode::NO_CONTENT => false,
            Self::Empty => is_empty(body),
            Self::EmptyOrJson => is_empty(body) || json_without_error(body).is_some(),
            Self::Otlp if is_empty(body) => true,
            Self::Otlp => return otlp_json(body).or_else(|| otlp_protobuf(response)),
            Self::Axiom => return axiom(body),
        };
        is_confirmed.then_some(Verdict::Delivered)
    }
}

impl HttpResponse {
    /// Returns whether the body is HTML, by its declared type or its first tag.
    pub(crate) fn is_web_page(&self) -> bool {
        let starts_with = |text: &[u8], prefix: &str| {
            let start = text.trim_ascii_start().get(..prefix.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
        };
        let content_type = self.headers.get(CONTENT_TYPE);
        let is_declared = content_type.is_some_and(|value| starts_with(value.as_bytes(), "text/html"));
        let has_tag = starts_with(&self.body, "<!doctype html") || starts_with(&self.body, "<html");
        has_tag || (is_declared && self.body.contains(&b'<'))
    }

    fn is_sign_in_page(&self) -> bool {
        self.is_web_page() && SIGN_IN.as_ref().is_some_and(|pattern| pattern.is_match(&self.body))
    }

    /// Describes a 2xx response that does not confirm its request.
    pub(crate) fn unacknowledged(&self) -> String {
        let cause = if self.status.as_u16() == INGESTION_BLOCKED {
            "ingestion is blocked"
        } else if self.is_web_page() {
            "received a web page instead of an acknowledgement"
        } else {
            "the response is not an acknowledgement"
        };
        format!("{cause}: {}", self.summary())
    }
}

fn is_empty(body: &[u8]) -> bool {
    let body = body.trim_ascii();
    matches!(body, b"" | b"{}") || body.eq_ignore_ascii_case(b"ok")
}

fn json_without_error(body: &[u8]) -> Option<Map<String, Json>> {
    let object: Map<String, Json> = serde_json::from_slice(body).ok()?;
    let has_error = match object.get("error") {
        None | Some(Json::Null | Json::Bool(false)) => false,
        Some(Json::String(message)) => !message.is_empty(),
        Some(_) => true,
    };
    (!has_error).then_some(object)
}

fn accepted_except(count: u64, reason: &str) -> Verdict {
    match usize::try_from(count).unwrap_or(usize::MAX) {
        0 => Verdict::Delivered,
        count => Verdict::Dropped {
            count,
            why: reason.escape_debug().to_string(),
        },
    }
}

fn otlp_protobuf(response: &HttpResponse) -> Option<Verdict> {
    // Text can happen to be a valid message of unknown fields.
    if response.body.first() != Some(&PARTIAL_SUCCESS_TAG) || response.is_web_page() {
        return None;
    }
    // The responses of all signals have the same fields.
    let partial = ExportLogsServiceResponse::decode(&*response.body)
        .ok()?
        .partial_success?;
    let count = u64::try_from(partial.rejected_log_records).unwrap_or_default();
    Some(accepted_except(count, &partial.error_message))
}

fn otlp_json(body: &[u8]) -> Option<Verdict> {
    let response = json_without_error(body)?;
    let partial = response.get("partialSuccess").unwrap_or(&Json::Null);
    // Protobuf's JSON has 64-bit integers as strings.
    let count = |name: &str| partial[name].as_u64().or_else(|| partial[name].as_str()?.parse().ok());
    let names = ["rejectedLogRecords", "rejectedDataPoints", "rejectedSpans"];
    Some(accepted_except(
        names.into_iter().find_map(count).unwrap_or_default(),
        partial["errorMessage"].as_str().unwrap_or_default(),
    ))
}

fn axiom(body: &[u8]) -> Option<Verdict> {
    #[derive(Deserialize)]
    struct IngestStatus {
        #[serde(rename = "ingested")]
        _ingested: u64,
        #[serde(default)]
        failed: u64,
        #[serde(default)]
        failures: Json,
    }
    let status: IngestStatus = serde_json::from_slice(body).ok()?;
    let reason = status.failures[0]["error"].as_str().unwrap_or_default();
    Some(accepted_except(status.failed, reason))
}

#[cfg(test)]
mod tests {
    use super::{Acknowledgement::*, *};

    fn response(status: u16, body: &str) -> HttpResponse {
        HttpResponse {
            status: StatusCode::from_u16(status).unwrap(),
            headers: Default::default(),
            body: body.to_owned().into(),
            trailers: Default::default(),
        }
    }

    #[test]
    fn each_receiver_accepts_only_its_own_responses() {
        let all = [Any, NotSignIn, Empty, EmptyOrJson, Otlp, Axiom];
        let cases: [(u16, &str, &[Acknowledgement]); 13] = [
            (204, "", &all[..5]),
            (200, "", &all[..5]),
            (202, "{}\n", &all[..5]),
            (202, r#"{"requestId":"1"}"#, &[Any, NotSignIn, EmptyOrJson, Otlp]),
            (200, r#"{"ingested":2}"#, &[Any, NotSignIn, EmptyOrJson, Otlp, Axiom]),
            (200, r#"{"error":"session expired"}"#, &all[..2]),
            (200, r#"{"ingested":2,"fai"#, &all[..2]),
            (200, "Please authenticate", &all[..2]),
            (200, "<Error><Code>InternalError</Code></Error>", &all[..2]),
            (200, "<html><title>Catalog index</title>Thank you</html>", &all[..2]),
            (200, "\n<!DOCTYPE html><title>Example: Sign in</title>", &[Any]),
            (200, "<html><input name=p type='password'>", &[Any]),
            (260, "ingestion blocked for user fake", &[]),
        ];
        for (status, body, expected) in cases {
            let is_delivered =
                |kind: &Acknowledgement| kind.verdict(&response(status, body)) == Some(Verdict::Delivered);
            assert_eq!(Vec::from_iter(all.into_iter().filter(is_delivered)), expected, "{body}");
        }
    }

    #[test]
    fn records_that_a_receiver_drops_are_reported() {
        for (kind, body) in [
            (Otlp, r#"{"partialSuccess":{"rejectedSpans":"2","errorMessage":"old"}}"#),
            (Otlp, "\x0a\x07\x08\x02\x12\x03old"),
            (Axiom, r#"{"ingested":1,"failed":2,"failures":[{"error":"old"}]}"#),
        ] {
            let why = "old".to_owned();
            assert_eq!(
                kind.verdict(&response(200, body)),
                Some(Verdict::Dropped { count: 2, why })
            );
        }
        assert_eq!(Otlp.verdict(&response(200, "\x0a\x00")), Some(Verdict::Delivered));
    }
}
