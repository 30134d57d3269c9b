//! Classifies each document in the response to a bulk request.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value as Json;

use crate::net::{
    http::{HttpResponse, MAX_RESPONSE_BYTES, standard},
    request::Verdict,
};

/// The `filter_path` that keeps all that is read here, and with it the position of each item.
pub(super) const FILTER_PATH: &str = "errors,items.*.status,items.*.error";
/// The start of a response in which `errors` is found. It precedes `items`.
const HEAD_BYTES: usize = 128;

#[derive(Deserialize)]
struct Bulk {
    errors: Option<bool>,
    /// The result of each document, under the name of its action.
    items: Option<Vec<BTreeMap<String, Item>>>,
}

#[derive(Deserialize)]
struct Item {
    status: Option<u16>,
    #[serde(default)]
    error: Json,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemOutcome {
    Stored,
    /// A `create` of a document that exists, as after a retry whose first response was lost.
    Duplicate,
    Temporary,
    Rejected,
}

impl Item {
    fn outcome(&self, action: &str, has_errors: bool) -> ItemOutcome {
        let is_conflict = self.error["type"] == "version_conflict_engine_exception";
        match self.status.unwrap_or(if has_errors { 500 } else { 200 }) {
            ..300 if self.error.is_null() => ItemOutcome::Stored,
            409 if action == "create" && is_conflict => ItemOutcome::Duplicate,
            401 | 403 | 408 | 429 | 500.. => ItemOutcome::Temporary,
            _ => ItemOutcome::Rejected,
        }
    }

    fn reason(&self) -> String {
        let reason = self.error["reason"].as_str().or(self.error.as_str());
        format!(
            "{} {}: {}",
            self.status.unwrap_or(500),
            self.error["type"].as_str().unwrap_or("error"),
            reason.unwrap_or("no reason")
        )
    }
}

/// Classifies the response to a request of `documents` documents. With `retry_partial`, those that failed from overload
/// or permissions are retried. All other failed documents are rejected, except duplicates.
pub(super) fn verdict(answer: Result<HttpResponse, String>, documents: usize, retry_partial: bool) -> Verdict {
    let answer = match answer {
        Ok(answer) if answer.status.is_success() => answer,
        other => return standard(other),
    };
    if answer.body.len() >= MAX_RESPONSE_BYTES {
        return match memchr::memmem::find(&answer.body[..HEAD_BYTES], b"\"errors\":false") {
            Some(_) => Verdict::Delivered,
            // The response to a smaller request is not cut off.
            None => Verdict::TooLarge("the response is too long to read".to_owned()),
        };
    }
    let (errors, items) = match serde_json::from_slice(&answer.body) {
        // Quickwit lists no items, and OpenObserve can be set to list only failures.
        Ok(Bulk {
            errors: Some(false),
            items,
        }) if items.as_ref().is_none_or(Vec::is_empty) => return Verdict::Delivered,
        Ok(Bulk {
            errors,
            items: Some(items),
        }) => (errors, items),
        _ => return Verdict::unreachable(answer.unacknowledged()),
    };
    let (mut again, mut refused) = (Vec::new(), Vec::new());
    let (mut listed, mut duplicates) = (0, 0);
    let mut why = None;
    for (index, (action, item)) in items.iter().filter_map(BTreeMap::first_key_value).enumerate() {
        listed += 1;
        let outcome = item.outcome(action, errors != Some(false));
        match outcome {
            ItemOutcome::Stored => {}
            ItemOutcome::Duplicate => duplicates += 1,
            ItemOutcome::Temporary if retry_partial => again.push(index),
            ItemOutcome::Temporary | ItemOutcome::Rejected => refused.push(index),
        }
        if matches!(outcome, ItemOutcome::Temporary | ItemOutcome::Rejected) {
            why.get_or_insert_with(|| item.reason());
        }
    }
    if listed != documents {
        let mismatch = format!("the response lists {listed} results for {documents} documents");
        // The failed documents cannot be identified, and a retry would fail again, so all become dead letters.
        return match why.filter(|_| !refused.is_empty()) {
            Some(why) => Verdict::Refused(format!("{mismatch}: {why}")),
            None => Verdict::unreachable(mismatch),
        };
    }
    if why.is_none() && duplicates == 0 {
        return Verdict::Delivered;
    }
    Verdict::Partial {
        again,
        refused,
        duplicates,
        why: why.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(body: &str) -> Result<HttpResponse, String> {
        Ok(HttpResponse {
            status: ::http::StatusCode::OK,
            headers: Default::default(),
            body: body.to_owned().into(),
            trailers: Default::default(),
        })
    }

    #[test]
    fn only_what_failed_for_a_moment_is_sent_again() {
        let body = r#"{"took":1,"errors":true,"items":[{"index":{"status":201}},
            {"index":{"status":429,"error":{"type":"es_rejected_execution_exception","reason":"full"}}},
            {"create":{"status":400,"error":{"type":"mapper_parsing_exception","reason":"bad"}}}]}"#;
        let wanted = Verdict::Partial {
            again: vec![1],
            refused: vec![2],
            duplicates: 0,
            why: "429 es_rejected_execution_exception: full".to_owned(),
        };
        assert_eq!(verdict(answer(body), 3, true), wanted);
        let Verdict::Partial { again, refused, .. } = verdict(answer(body), 3, false) else {
            panic!("not partial");
        };
        assert_eq!((again, refused), (vec![], vec![1, 2]));
    }

    #[test]
    fn only_the_conflict_of_a_create_is_a_duplicate() {
        let body = r#"{"errors":true,"items":[
            {"create":{"status":409,"error":{"type":"version_conflict_engine_exception","reason":"exists"}}},
            {"index":{"status":409,"error":{"type":"version_conflict_engine_exception","reason":"older"}}},
            {"create":{"status":409,"error":{"type":"other","reason":"other"}}}]}"#;
        let wanted = Verdict::Partial {
            again: vec![],
            refused: vec![1, 2],
            duplicates: 1,
            why: "409 version_conflict_engine_exception: older".to_owned(),
        };
        assert_eq!(verdict(answer(body), 3, true), wanted);
    }

    #[test]
    fn a_response_must_account_for_every_document() {
        let long = format!(r#"{{"errors":false,"items":[{}"#, " ".repeat(MAX_RESPONSE_BYTES));
        for body in [r#"{"errors":false,"items":[]}"#, r#"{"errors":false}"#, long.as_str()] {
            assert_eq!(verdict(answer(body), 2, true), Verdict::Delivered);
        }
        for body in [
            "",
            "ok",
            "{}",
            "<html><title>Sign in</title></html>",
            r#"{"errors":true}"#,
            r#"{"errors":false,"items":[{"index":{"sta"#,
            r#"{"errors":false,"items":[{"index":{"status":201}}]}"#,
            r#"{"errors":true,"items":[{"index":{"status":429}}]}"#,
        ] {
            assert!(
                matches!(verdict(answer(body), 2, true), Verdict::Retry { .. }),
                "{body}"
            );
        }
        let only_failures = r#"{"errors":true,"items":[{"index":{"status":422,"error":"too old"}}]}"#;
        assert!(matches!(verdict(answer(only_failures), 2, true), Verdict::Refused(_)));
    }
}
