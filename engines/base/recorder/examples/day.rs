//! Records a simulated day of 2,000 records per second with the default limits, then times queries over it.
//!
//! `day FILE [HOURS]` reuses the recording if it exists.
#![allow(clippy::print_stdout, reason = "a measurement prints its figures")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use qd_core::{Bytes, Filter, Mono, Record, Schema, Severity, SourceId, TimeContext, Timestamp};
use qd_recorder::{Query, Reader, Recorder, Settings};

const RATE: u64 = 2000;
const BEGIN: Timestamp = Timestamp(1_700_000_000_000_000_000);

type Failure = Box<dyn std::error::Error>;

/// Requests and log lines; one in 500 fails, and once an hour a key changes.
fn record(n: u64, [proxy, logs, kv]: &[SourceId; 3]) -> Record {
    let dice = (n ^ n >> 7)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .rotate_left(29)
        .wrapping_mul(0xbf58_476d_1ce4_e5b9)
        >> 8;
    let nanos = n * (1_000_000_000 / RATE);
    let at = qd_core::Instant {
        wall: BEGIN.after(Duration::from_nanos(nanos)),
        mono: Mono(nanos),
    };
    let (severity, status) = if dice.is_multiple_of(500) {
        (Severity::Error, 503_u16)
    } else {
        (Severity::Info, 200)
    };
    let made = if n.is_multiple_of(3600 * RATE) {
        Record::build(kv, at, Severity::Info)
            .field("key", "services/api")
            .body("put services/api = canary")
    } else if n.is_multiple_of(2) {
        Record::build(logs, at, severity).body(format!("handled order {} in {} ms", dice % 100_000, dice % 97))
    } else {
        let path = format!("/api/orders/{}", dice % 100_000);
        Record::build(proxy, at, severity)
            .body(format!("GET {path} {status}"))
            .field("path", path)
            .field("status", status)
            .field("duration", Duration::from_micros(dice % 90_001))
    };
    made.finish()
}

fn write(path: &Path, hours: u64) -> Result<(), Failure> {
    let recorder = Recorder::open(path, Settings::default())?;
    let sources = ["proxy", "logs", "kv"].map(SourceId::new);
    let size = |end| std::fs::metadata(format!("{}{end}", path.display())).map_or(0, |m| m.len());
    let mut peak = 0;
    for n in 1..=hours * 3600 * RATE {
        recorder.record(record(n, &sources));
        if n.is_multiple_of(5 * RATE) {
            recorder.flush()?;
            peak = peak.max(size("") + size("-wal") + size("-shm"));
        }
    }
    let (stats, limit) = (recorder.stats(), Settings::default().limits.bytes);
    println!(
        "{} records, {} lost; on disk at most {peak} bytes of {limit} ({})",
        stats.records,
        stats.records_lost,
        Bytes(limit)
    );
    if peak > limit {
        Err("the limit was passed".into())
    } else {
        Ok(())
    }
}

fn main() -> Result<(), Failure> {
    let path = PathBuf::from(std::env::args().nth(1).ok_or("day FILE [HOURS]")?);
    if !path.exists() {
        write(&path, std::env::args().nth(2).map_or(Ok(24), |h| h.parse())?)?;
    }
    let reader = Reader::open(&path)?;
    let (first, last) = reader.extent()?.ok_or("it is empty")?;
    println!("it holds the last {:.1} h", last.since(first).as_secs_f64() / 3600.0);
    let filters = [
        "",
        "until:2h",
        "level:>=error",
        "status:>=500 path:/api/*",
        "source:kv",
        "canary",
        "duration:>1s",
        "status:404",
        "segfault",
        "path:/api/orders/4242",
        "/can+ary/",
        "\"order 4242 in\"",
        "4bf92f3577b34da6a3ce929d0e0e4736",
        "/\\d{9}/",
        "-order",
        "-source:logs -path:/api/*",
        "duration:42ms",
        "~xyzzy",
    ];
    for text in filters {
        let filter = Filter::new(text, &Schema::records(), &TimeContext::utc(last)).map_err(|_| text)?;
        let mut query = Query {
            filter,
            limit: 100,
            ..Query::default()
        };
        let (began, mut found, mut answered) = (Instant::now(), 0, None);
        loop {
            let page = reader.records(&query)?;
            found += page.records.len();
            answered.get_or_insert((began.elapsed(), found));
            query.before = page.next;
            if page.next.is_none() || found >= query.limit {
                break;
            }
        }
        let (page, some) = answered.unwrap_or_default();
        println!(
            "{text:28} first page {page:>8.1?} ({some}), the newest 100 or all {:>8.1?} ({found})",
            began.elapsed()
        );
    }
    let began = Instant::now();
    let bars = reader.tally(last.before(Duration::from_secs(86_400)), Duration::from_secs(600), 144)?;
    println!(
        "histogram of 24 h: {:.1?} ({} records)",
        began.elapsed(),
        bars.iter().flat_map(|t| t.counts).sum::<u64>()
    );
    let began = Instant::now();
    let groups = reader.around(last.before(Duration::from_secs(600)), 3)?;
    println!("around a moment: {:.1?} ({} sources)", began.elapsed(), groups.len());
    Ok(())
}
