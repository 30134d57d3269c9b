//! `qd proxy tap`. Unless `--live` or `--verbose` is given, a pipe gets one line per finished request and nothing else.

use std::io::IsTerminal;

use qd_command::{
    Failure,
    output::{cell, print, print_json, print_stderr},
};
use qd_os::text::escape_line;
use qd_proxy::{control::ControlRequest, policy::GrpcCode};
use serde_json::{Value, json};

use super::{
    args::TapArgs,
    inspect::{PROXIES, bytes, number},
};

pub(super) fn tap(a: &TapArgs) -> Result<(), Failure> {
    if a.which.admin.is_some() {
        return Err(Failure::usage(
            "tap is unsupported with --admin; select a local proxy with --name",
        ));
    }
    if qd_command::guard::is_redacting() && !a.filter.text()?.is_empty() {
        let reason = "the proxy applies it to unredacted requests";
        return Err(qd_command::redact::unsupported("a filter of `qd proxy tap`", reason));
    }
    let mut request = json!(ControlRequest::Tap {
        filter: a.filter.text()?
    });
    request["open"] = (a.live || !a.which.json && std::io::stdout().is_terminal()).into();
    request["messages"] = a.live.into();
    request["verbose"] = a.verbose.into();
    let mut responses = PROXIES.request(a.which.name.as_deref(), &request, 2)?;
    let mut left = a.count;
    while left != Some(0)
        && let Some(v) = responses.receive()?
    {
        if let Some(n) = v["dropped"].as_u64() {
            print_stderr(&format!("{n} requests were skipped: the output could not keep up"));
        }
        if v["following"] == true && v["options"] != true && (a.live || a.verbose) {
            return Err(Failure::failed(
                "--live and --verbose are unsupported by the running proxy; restart it with this version",
            ));
        }
        if !v["method"].is_null() {
            left = left.map(|n| n - 1);
        } else if v["event"].is_null() {
            continue;
        }
        if a.which.json {
            print_json(&v);
        } else {
            print(&String::from_iter(
                lines(&v).iter().map(|line| escape_line(line) + "\n"),
            ));
        }
    }
    Ok(())
}

/// Returns the end of the line of a gRPC call that did not succeed, or an empty text.
pub(super) fn grpc_suffix(code: Option<GrpcCode>, message: Option<&str>) -> String {
    match (code.and_then(GrpcCode::error_label), message) {
        (None, _) => String::new(),
        (Some(label), None) => format!("  {label}"),
        (Some(label), Some(message)) => format!("  {label}: {message}"),
    }
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn lines(v: &Value) -> Vec<String> {
    let (id, flow) = (&v["id"], v.get("flow").unwrap_or(v));
    let [time, status, method, host, path, endpoint] =
        ["time", "status", "method", "host", "path", "endpoint"].map(|key| cell(&flow[key]));
    let request = format!("{method} {host}{path}");
    match v["event"].as_str() {
        Some("open") => {
            let stage = v["stage"]
                .as_str()
                .filter(|stage| *stage != "answering")
                .unwrap_or("open");
            let request = if flow["protocol"] == "tcp" {
                format!("TCP from {}", cell(&flow["src"]))
            } else {
                request
            };
            vec![format!("{time} {status} {request}  {stage} [{id}]  {endpoint}")]
        }
        Some(_) => {
            let arrow = if v["side"] == "request" { '>' } else { '<' };
            texts(&v["lines"])
                .map(|line| format!("  [{id}] {arrow} {line}"))
                .collect()
        }
        None => {
            let (took, size) = (number(&v["duration_ms"], 1), bytes(&v["size"]));
            let cache = v["cache"].as_str().map(|c| format!("{c}  ")).unwrap_or_default();
            let error = v["error"].as_str().map(|e| format!("  {e}")).unwrap_or_default();
            let code = v["grpc_status"]
                .as_str()
                .and_then(|text| GrpcCode::parse(text.as_bytes()));
            let grpc = grpc_suffix(code, v["grpc_message"].as_str());
            let mut lines = vec![format!(
                "{time} {status} {request}  {took}ms {size}  {cache}{endpoint}{error}{grpc}"
            )];
            for (side, arrow) in [("request", '>'), ("response", '<')] {
                for (part, mark) in [("headers", arrow), ("notes", '*'), ("body", ' '), ("trailers", arrow)] {
                    lines.extend(texts(&v[side][part]).map(|line| format!("  {mark} {line}")));
                }
            }
            lines
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_grpc_call_names_its_status() {
        let line = |code| lines(&json!({ "endpoint": "a:1", "grpc_status": code, "grpc_message": "no disk" })).concat();
        assert!(line("13").ends_with("a:1  grpc 13 INTERNAL: no disk"));
        assert!(line("0").ends_with("a:1"));
    }
}
