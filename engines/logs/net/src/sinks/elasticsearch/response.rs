//! Classifies each document in the response to a bulk request.

use serde::Deserialize;

use crate::{
    http::{HttpResponse, standard},
    request::Verdict,
};

#[derive(Deserialize)]
struct Bulk {
    #[serde(default)]
    errors: bool,
    #[serde(default)]
    items: Vec<std::collections::BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
struct Item {
    status: Option<u16>,
    error: Option<Failure>,
}

#[derive(Deserialize)]
struct Failure {
    #[serde(default, rename = "type")]
    kind: String,
    #[serde(default)]
    reason: Option<String>,
}

/// Classifies a response. With `retry_partial`, documents that failed from overload or permissions are retried. All
/// other failed documents are rejected.
pub(super) fn verdict(answer: Result<HttpResponse, String>, retry_partial: bool) -> Verdict {
    let answer = match answer {
        Ok(a) if a.status.is_success() => a,
        other => return standard(other),
    };
    if memchr::memmem::find(&answer.body, b"\"errors\":true").is_none() {
        // A successful response that is not Elasticsearch's counts as delivered.
        match serde_json::from_slice::<Bulk>(&answer.body) {
            Ok(bulk) if bulk.errors => {}
            _ => return Verdict::Delivered,
        }
    }
    let bulk: Bulk = match serde_json::from_slice(&answer.body) {
        Ok(bulk) => bulk,
        // The response to a smaller request is not cut off.
        Err(e) => return Verdict::TooLarge(format!("cannot read the response: {e}")),
    };
    let (mut again, mut refused) = (Vec::new(), Vec::new());
    let mut why = None;
    for (i, item) in bulk.items.iter().enumerate() {
        let Some(item) = item.values().next() else { continue };
        let status = item.status.unwrap_or(500);
        if status < 300 && item.error.is_none() {
            continue;
        }
        if why.is_none() {
            why = item.error.as_ref().map(|e| {
                let reason = e.reason.as_deref().unwrap_or("no reason");
                format!("{status} {}: {reason}", e.kind)
            });
        }
        match retry_partial && matches!(status, 401 | 403 | 408 | 429 | 500..) {
            true => again.push(i),
            false => refused.push(i),
        }
    }
    Verdict::Partial {
        again,
        refused,
        why: why.unwrap_or_else(|| "some documents failed".to_owned()),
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
            why: "429 es_rejected_execution_exception: full".to_owned(),
        };
        assert_eq!(verdict(answer(body), true), wanted);
        let Verdict::Partial { again, refused, .. } = verdict(answer(body), false) else {
            panic!("not partial");
        };
        assert_eq!((again, refused), (vec![], vec![1, 2]));
        assert_eq!(
            verdict(answer(r#"{"errors":false,"items":[]}"#), true),
            Verdict::Delivered
        );
        assert_eq!(verdict(answer("ok"), true), Verdict::Delivered);
    }
}
