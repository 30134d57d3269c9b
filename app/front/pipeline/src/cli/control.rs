//! The control socket of `qd logs run`, and its clients `qd logs top` and `qd logs tap`.
//!
//! A client sends one JSON request line and receives a JSON line per snapshot or event until either side closes. A slow
//! client cannot block the pipeline: a snapshot is taken only after the previous one is written, and the tap is a
//! bounded ring buffer that counts dropped events.

use std::{io::IsTerminal, os::unix::net::UnixStream, time::Duration};

use qd_command::{
    Failure,
    control::ControlSockets,
    filter::JsonFields,
    output::{self, print, print_stderr},
    rows::StreamFilter,
};
use qd_core::{Schema, filter::FieldType};
use qd_logs_view::plain;
use qd_os::socket::SocketGuard;
use qd_pipeline::{Pipeline, TapRequest};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream as Stream},
};

use super::args::{TapArgs, TopArgs};

const MAX_REQUEST_BYTES: u64 = 64 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed `accept`, as when no descriptors are left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const PIPELINES: ControlSockets = ControlSockets {
    kind: "logs",
    noun: "pipeline",
    start_command: "qd logs run",
    pane_name: None,
    check_name: |name| qd_sockets::check_name(name).map_err(Failure::usage),
};

/// Binds the socket for `name`. Dropping the guard removes its file. Must be called inside the runtime.
pub(super) fn listen(name: &str) -> Result<(UnixListener, SocketGuard), Failure> {
    let (_, path) = PIPELINES.find(Some(name))?;
    let fail = |e: std::io::Error| Failure::failed(format!("cannot bind {}: {e}", path.display()));
    if UnixStream::connect(&path).is_ok() {
        return Err(Failure::usage(format!(
            "a pipeline named {name} is already running; choose another name with --name"
        )));
    }
    // Remove a stale socket.
    let _not_there = std::fs::remove_file(&path);
    let (listener, file) = qd_os::socket::bind(&path).map_err(fail)?;
    Ok((UnixListener::from_std(listener).map_err(fail)?, file))
}

/// Serves clients until the runtime ends.
pub(super) async fn serve(listener: UnixListener, pipeline: Pipeline) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let pipeline = pipeline.clone();
        // A client that disconnects is not an error.
        tokio::spawn(async move { drop(serve_client(stream, &pipeline).await) });
    }
}

/// Takes a snapshot, and adds the count of `duplicates` to each component.
fn snapshot_json(pipeline: &Pipeline) -> Value {
    let mut snapshot = serde_json::to_value(&*pipeline.snapshot()).unwrap_or_default();
    let duplicates = pipeline.duplicates();
    for component in snapshot["components"].as_array_mut().into_iter().flatten() {
        let count = duplicates.get(component["id"].as_str().unwrap_or_default());
        component["duplicates"] = count.into();
    }
    snapshot
}

async fn serve_client(stream: Stream, pipeline: &Pipeline) -> std::io::Result<()> {
    let (read, mut write) = stream.into_split();
    let mut line = String::new();
    let mut read = tokio::io::BufReader::new(read.take(MAX_REQUEST_BYTES));
    let received = tokio::time::timeout(REQUEST_TIMEOUT, read.read_line(&mut line));
    if received.await.is_err() {
        return Ok(());
    }
    let request: Value = match serde_json::from_str(&line) {
        Ok(v) => v,
        Err(e) => {
            let response = json!({"error": e.to_string()});
            return write.write_all(format!("{response}\n").as_bytes()).await;
        }
    };
    let every = Duration::from_millis(request["every_ms"].as_u64().unwrap_or(1000).clamp(50, 3_600_000));
    match request["ask"].as_str() {
        Some("snapshots") => loop {
            let text = snapshot_json(pipeline).to_string();
            write.write_all(format!("{text}\n").as_bytes()).await?;
            tokio::time::sleep(every).await;
        },
        Some("tap") => {
            let words = |key: &str| -> Vec<String> {
                let list = request[key].as_array().map(Vec::as_slice).unwrap_or_default();
                list.iter().filter_map(|v| v.as_str().map(str::to_owned)).collect()
            };
            let tap = pipeline.tap(TapRequest {
                outputs_of: words("outputs_of"),
                inputs_of: words("inputs_of"),
                limit: usize::try_from(request["limit"].as_u64().unwrap_or(100)).unwrap_or(100),
                interval: every,
            });
            let mut missed = 0;
            while let Some(t) = tap.next().await {
                let now = tap.missed();
                let event = serde_json::to_value(&t.value).unwrap_or(Value::Null);
                let line = json!({
                    "output": t.output.to_string(), "time": t.time.to_rfc3339(), "event": event,
                    "missed": now.saturating_sub(missed),
                });
                missed = now;
                write.write_all(format!("{line}\n").as_bytes()).await?;
            }
            Ok(())
        }
        _ => write.write_all(b"{\"error\":\"ask is `snapshots` or `tap`\"}\n").await,
    }
}

pub(super) fn tap(a: &TapArgs) -> Result<(), Failure> {
    let schema = Schema::empty().with("level", FieldType::Severity, "").open();
    let mut filter = StreamFilter::new(&a.filter, &schema)?;
    let mut outputs: Vec<&String> = a.patterns.iter().chain(&a.outputs_of).collect();
    let all = "*".to_owned();
    if outputs.is_empty() && a.inputs_of.is_empty() {
        outputs.push(&all);
    }
    let request = json!({
        "ask": "tap", "outputs_of": outputs, "inputs_of": a.inputs_of, "limit": a.limit, "every_ms": a.interval,
    });
    let mut responses = PIPELINES.request(a.name.as_deref(), &request, 1)?;
    while let Some(v) = responses.receive()? {
        if let Some(n) = v["missed"].as_u64().filter(|n| *n > 0 && !a.quiet) {
            print_stderr(&format!("{n} events were skipped"));
        }
        let shown = if a.meta { &v } else { &v["event"] };
        let is_closed = filter.accepts(&JsonFields(&v["event"])) && output::write_json(shown).is_err();
        if is_closed || filter.is_done() {
            break;
        }
    }
    Ok(())
}

pub(super) fn top(a: &TopArgs) -> Result<(), Failure> {
    let is_live = std::io::stdout().is_terminal() && !a.once;
    let request = json!({"ask": "snapshots", "every_ms": a.interval});
    let mut responses = PIPELINES.request(a.name.as_deref(), &request, 1)?;
    while let Some(mut snapshot) = responses.receive()? {
        if let Some(components) = snapshot.get_mut("components") {
            *components = a.filter.select_json(components)?.into();
        }
        let is_done = if a.json {
            output::write_json(&snapshot).is_err() || a.once
        } else {
            let clear_screen = if is_live { "\x1b[H\x1b[J" } else { "" };
            print(&format!("{clear_screen}{}", table(&snapshot)));
            !is_live
        };
        if is_done {
            break;
        }
    }
    Ok(())
}

/// Formats a snapshot as a table, followed by the components' errors and duplicates.
fn table(v: &Value) -> String {
    let head = [
        "id", "kind", "type", "in", "in/s", "out", "out/s", "errors", "dropped", "buffer", "busy", "state",
    ];
    let components = v["components"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut rows = Vec::new();
    for c in components {
        let text = |k: &str| plain(c[k].as_str().unwrap_or_default());
        let count = |k: &str| c[k].as_u64().unwrap_or(0).to_string();
        let rate = |k: &str| format!("{:.0}", c[k].as_f64().unwrap_or(0.0));
        rows.push(vec![
            text("id"),
            text("kind"),
            text("ty"),
            count("events_in"),
            rate("rate_in"),
            count("events_out"),
            rate("rate_out"),
            count("errors"),
            (c["discarded"].as_u64().unwrap_or(0) + c["lost"].as_u64().unwrap_or(0)).to_string(),
            c["buffer"]["events"]
                .as_u64()
                .map_or_else(String::new, |n| n.to_string()),
            c["utilization"]
                .as_f64()
                .map_or_else(String::new, |u| format!("{:.0}%", u * 100.0)),
            text("state"),
        ]);
    }
    let mut out = output::table(&head, &rows, 3..11);
    for c in components {
        let id = plain(c["id"].as_str().unwrap_or_default());
        if let Some(error) = c["trouble"].as_str() {
            out.push_str(&format!("{id}: {}\n", plain(error)));
        }
        if let Some(count) = c["duplicates"].as_u64().filter(|count| *count > 0) {
            let duplicates = qd_kit::format::plural(count, "duplicate");
            out.push_str(&format!("{id}: {duplicates} that the receiver already had\n"));
        }
    }
    out
}
