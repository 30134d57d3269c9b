//! The access log.
//!
//! A thread writes lines in batches from a bounded queue. It reopens the file after rotation.

use std::{
    fmt::Write as _,
    fs::File,
    io::Write as _,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    time::Duration,
};

use qd_core::Timestamp;

use crate::{
    observe::sinks::RequestInfo,
    plan::{AccessFormat, AccessLog},
    state::context::RequestSummary,
};

/// Queue capacity in lines.
const QUEUE_CAPACITY: usize = 8_192;
const BATCH_BYTES: usize = 64 * 1024;
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum characters logged per client-supplied value.
const MAX_FIELD_CHARS: usize = 4_096;

/// A failure to open the access log.
#[derive(Debug, thiserror::Error)]
#[error("cannot open access log `{}`: {reason}", path.display())]
pub struct AccessError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
    pub reason: String,
}

#[derive(Debug)]
pub(crate) struct AccessFile {
    pub(crate) plan: AccessLog,
    queue: SyncSender<String>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    written: AtomicU64,
    lost: AtomicU64,
}

fn open(path: &Path) -> std::io::Result<File> {
    qd_os::private::options().append(true).create(true).open(path)
}

/// Appends to the file that `path` leads to, which is another one after a rotation.
fn append(path: &Path, file: &mut File, text: &str) -> std::io::Result<()> {
    if !qd_os::socket::is_same_file(file, path) {
        match open(path) {
            Ok(new) => *file = new,
            Err(error) if file.metadata()?.nlink() == 0 => return Err(error),
            // A renamed file is better than none.
            Err(_) => {}
        }
    }
    file.write_all(text.as_bytes())
}

fn write(path: &Path, mut file: File, lines: &Receiver<String>, counts: &Counts) {
    let mut batch = String::new();
    loop {
        let first = lines.recv_timeout(ROTATION_CHECK_INTERVAL);
        let mut count = 0;
        if let Ok(line) = &first {
            batch.push_str(line);
            count += 1;
            while batch.len() < BATCH_BYTES
                && let Ok(line) = lines.try_recv()
            {
                batch.push_str(&line);
                count += 1;
            }
        }
        match append(path, &mut file, &batch) {
            Ok(()) => counts.written.fetch_add(count, Ordering::Relaxed),
            Err(_) if count == 0 => 0,
            Err(e) => {
                tracing::warn!(target: "qd_proxy::access", "cannot write the access log: {e}");
                counts.lost.fetch_add(count, Ordering::Relaxed)
            }
        };
        batch.clear();
        if first == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

impl AccessFile {
    /// Opens the file and starts the writer thread.
    pub(crate) fn open(plan: &AccessLog) -> Result<Arc<AccessFile>, AccessError> {
        let failed = |e: std::io::Error| AccessError {
            path: plan.path.clone(),
            reason: e.to_string(),
        };
        let file = open(&plan.path).map_err(failed)?;
        let (queue, lines) = sync_channel(QUEUE_CAPACITY);
        let counts = Arc::new(Counts::default());
        let (path, totals) = (plan.path.clone(), Arc::clone(&counts));
        std::thread::Builder::new()
            .name("proxy-access".to_owned())
            .spawn(move || write(&path, file, &lines, &totals))
            .map_err(failed)?;
        Ok(Arc::new(AccessFile {
            plan: plan.clone(),
            queue,
            counts,
        }))
    }

    /// Returns the written and dropped line counts.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let get = |n: &AtomicU64| n.load(Ordering::Relaxed);
        (get(&self.counts.written), get(&self.counts.lost))
    }

    /// Queues a line, or drops it if the queue is full.
    pub(crate) fn offer(&self, line: String) {
        if self.queue.try_send(line).is_err() {
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The logged fields that are not from the request head.
#[derive(Clone, Copy)]
pub(crate) struct Line<'a> {
    pub(crate) at: Timestamp,
    pub(crate) took: Duration,
    pub(crate) client: Option<std::net::IpAddr>,
    pub(crate) tls: bool,
    pub(crate) cause: Option<&'static str>,
    pub(crate) failed: bool,
    pub(crate) sum: &'a RequestSummary,
}

/// Escapes client text so that it cannot end its quotes or the line.
fn quoted(out: &mut String, text: &str) {
    for c in text.chars().take(MAX_FIELD_CHARS) {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            c if c.is_control() => {
                let _ = write!(out, "\\x{:02x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
}

pub(crate) fn line(format: AccessFormat, info: &RequestInfo, l: &Line<'_>) -> String {
    match format {
        AccessFormat::Json => json(info, l),
        AccessFormat::Common | AccessFormat::Combined => common(format, info, l),
    }
}

fn common(format: AccessFormat, info: &RequestInfo, l: &Line<'_>) -> String {
    let mut out = String::with_capacity(160);
    match l.client {
        Some(ip) => drop(write!(out, "{}", ip.to_canonical())),
        None => out.push('-'),
    }
    let date = jiff::Timestamp::from_nanosecond(i128::from(l.at.0)).unwrap_or_default();
    let date = date.to_zoned_datetime(jiff::tz::TimeZone::UTC);
    let _ = write!(out, " - - [{}] \"", date.strftime("%d/%b/%Y:%H:%M:%S %z"));
    quoted(&mut out, &info.method);
    out.push(' ');
    quoted(&mut out, &info.target);
    let _ = write!(out, " {}\" {} {}", info.version, l.sum.status, l.sum.response_bytes);
    if format == AccessFormat::Combined {
        for field in [&info.referrer, &info.agent] {
            out.push_str(" \"");
            quoted(&mut out, field.as_deref().unwrap_or("-"));
            out.push('"');
        }
    }
    out.push('\n');
    out
}

fn json(info: &RequestInfo, l: &Line<'_>) -> String {
    let cut = |text: &str| text.chars().take(MAX_FIELD_CHARS).collect::<String>();
    let span = info.span.as_ref().map(|(span, _)| span.to_string());
    let trace = span.as_deref().and_then(|s| s.split('-').nth(1)).map(str::to_owned);
    let mut line = serde_json::json!({
        "time": l.at.to_string(),
        "client": l.client.map(|c| c.to_canonical().to_string()),
        "method": cut(&info.method),
        "path": cut(&info.target),
        "host": cut(&info.host),
        "version": info.version,
        "tls": l.tls,
        "status": l.sum.status,
        "grpc_status": l.sum.grpc,
        "duration_ms": l.took.as_secs_f64() * 1e3,
        "request_bytes": l.sum.request_bytes,
        "response_bytes": l.sum.response_bytes,
        "route": l.sum.route_state.as_ref().map(|w| w.route.name.as_ref()),
        "cluster": l.sum.cluster.as_deref(),
        "endpoint": l.sum.endpoint.as_ref().map(|e| e.name.as_ref()),
        "attempts": l.sum.attempts,
        "reused": l.sum.reused,
        "cause": l.cause,
        "user_agent": info.agent.as_deref().map(cut),
        "referrer": info.referrer.as_deref().map(cut),
        "trace": trace,
    });
    if let Some(result) = l.sum.cache {
        line["cache"] = result.as_str().into();
    }
    let mut out = qd_os::text::escape_json_controls(&line.to_string()).into_owned();
    out.push('\n');
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info() -> RequestInfo {
        RequestInfo {
            method: "GET".to_owned(),
            target: "/a\"b".to_owned(),
            host: "h".to_owned(),
            version: "HTTP/1.1",
            agent: Some("x\ny".to_owned()),
            ..RequestInfo::default()
        }
    }

    #[test]
    fn lines_have_the_form_that_readers_know() {
        let sum = RequestSummary {
            status: 200,
            response_bytes: 12,
            ..RequestSummary::default()
        };
        let l = Line {
            at: Timestamp(1_764_000_000_000_000_000),
            took: Duration::from_micros(1_500),
            client: "::ffff:192.0.2.1".parse().ok(),
            tls: false,
            cause: Some("no-route"),
            failed: false,
            sum: &sum,
        };
        assert_eq!(
            line(AccessFormat::Common, &info(), &l),
            "192.0.2.1 - - [24/Nov/2025:16:00:00 +0000] \"GET /a\\\"b HTTP/1.1\" 200 12\n"
        );
        assert!(line(AccessFormat::Combined, &info(), &l).ends_with(" 200 12 \"-\" \"x\\x0ay\"\n"));
        let json: serde_json::Value = serde_json::from_str(&line(AccessFormat::Json, &info(), &l)).unwrap();
        assert_eq!(
            (json["status"].as_u64(), json["path"].as_str()),
            (Some(200), Some("/a\"b"))
        );
        assert_eq!(
            (json["duration_ms"].as_f64(), json["cause"].as_str()),
            (Some(1.5), Some("no-route"))
        );
    }

    #[test]
    fn a_file_that_was_moved_away_is_made_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        let log = AccessFile::open(&AccessLog {
            path: path.clone(),
            format: AccessFormat::Json,
        })
        .unwrap();
        log.offer("one\n".to_owned());
        while log.counts().0 < 1 {
            std::thread::yield_now();
        }
        std::fs::rename(&path, dir.path().join("old")).unwrap();
        log.offer("two\n".to_owned());
        while log.counts().0 < 2 {
            std::thread::yield_now();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two\n");
        assert_eq!(std::fs::read_to_string(dir.path().join("old")).unwrap(), "one\n");
    }
}
