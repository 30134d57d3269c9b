//! `qd kv bench`: a closed-loop load generator that also measures the servers' CPU time and disk writes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use qd_core::{Bytes, parse_duration};
use qd_kv_model::Space;
use serde_json::json;

use super::args::{BenchArgs, ReadArgs};
use super::store::Store;
use crate::{Failure, output};

/// Microseconds per tick in `/proc/PID/stat`, which is independent of the kernel's timer frequency.
const MICROS_PER_TICK: u64 = 10_000;

/// Returns the processes' total CPU time in microseconds, and their bytes written to disk.
fn resource_usage(pids: &[u32]) -> Result<(u64, u64), Failure> {
    let mut sum = (0, 0);
    for pid in pids {
        let read = |what: &str| {
            std::fs::read_to_string(format!("/proc/{pid}/{what}"))
                .map_err(|e| Failure::failed(format!("cannot read /proc/{pid}/{what}: {e}")))
        };
        let stat = read("stat")?;
        // The name, in parentheses, may have spaces.
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or("").split_whitespace().collect();
        let time = |i: usize| fields.get(i).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
        sum.0 += (time(11) + time(12)) * MICROS_PER_TICK;
        let io = read("io")?;
        let written = io.lines().find_map(|l| l.strip_prefix("write_bytes: "));
        sum.1 += written.and_then(|n| n.parse::<u64>().ok()).unwrap_or(0);
    }
    Ok(sum)
}

pub(super) fn run(a: &BenchArgs) -> Result<(), Failure> {
    let time = parse_duration(&a.time).map_err(Failure::usage)?;
    let size: Bytes = a.value.parse().map_err(Failure::usage)?;
    let runtime = super::runtime(1)?;
    let targets = runtime.block_on(async {
        let mut all = Vec::new();
        for _ in 0..a.connections.max(1) {
            all.push(
                a.store
                    .open(if a.store.etcd.is_empty() && !a.txn {
                        Space::Raw
                    } else {
                        Space::Txn
                    })
                    .await?,
            );
        }
        Ok::<_, Failure>(all)
    })?;
    // Rows are printed as they are measured, so the widths are fixed.
    let print_row = |cells: &[String]| output::print(&output::table_row(cells, &[8, 9, 8, 8, 8, 8, 11, 11], &(0..8)));
    if !a.store.at.json {
        let header = [
            "CLIENTS",
            "OPS/S",
            "P50 MS",
            "P99 MS",
            "P99.9 MS",
            "ERRORS",
            "CPU µs/OP",
            "WRITTEN/OP",
        ];
        print_row(&header.map(str::to_owned));
    }
    for clients in &a.clients {
        let before = resource_usage(&a.pid)?;
        let (mut times, errors, took) = runtime.block_on(measure(a, &targets, *clients, time, size.0 as usize));
        let after = resource_usage(&a.pid)?;
        times.sort_unstable();
        if times.is_empty() {
            return Err(Failure::failed(format!(
                "no operation succeeded: {}",
                errors.first().map_or("no error was reported", String::as_str)
            )));
        }
        let at = |share: f64| f64::from(times[((times.len() - 1) as f64 * share) as usize]) / 1000.0;
        let ops = times.len() as f64;
        let cost = (!a.pid.is_empty()).then(|| {
            let (cpu, bytes) = (after.0 - before.0, after.1 - before.1);
            (cpu as f64 / ops, bytes as f64 / ops)
        });
        let rate = ops / took.as_secs_f64();
        if a.store.at.json {
            output::print_json(&json!({
                "clients": clients, "ops_per_second": rate, "p50_ms": at(0.5), "p99_ms": at(0.99), "p999_ms": at(0.999),
                "errors": errors.len(), "cpu_us_per_op": cost.map(|c| c.0), "written_per_op": cost.map(|c| c.1),
            }));
        } else {
            let cost = cost.map_or((String::new(), String::new()), |(cpu, bytes)| {
                (format!("{cpu:.0}"), format!("{:.1} KiB", bytes / 1024.0))
            });
            let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| format!("{:.2}", at(share)));
            let (rate, errors) = (format!("{rate:.0}"), errors.len().to_string());
            print_row(&[clients.to_string(), rate, p50, p99, p999, errors, cost.0, cost.1]);
        }
    }
    Ok(())
}

async fn measure(
    a: &BenchArgs,
    targets: &[Store],
    clients: usize,
    time: Duration,
    size: usize,
) -> (Vec<u32>, Vec<String>, Duration) {
    let begun = Instant::now();
    let end = begun + time;
    let turn = Arc::new(AtomicU64::new(begun.elapsed().subsec_nanos().into()));
    let mut all = tokio::task::JoinSet::new();
    for n in 0..clients {
        let target = targets[n % targets.len()].clone();
        let (turn, keys, reads) = (Arc::clone(&turn), a.keys.max(1), u64::from(a.reads));
        all.spawn(async move {
            let (mut times, mut errors) = (Vec::new(), Vec::new());
            while Instant::now() < end {
                // A multiplicative hash spreads operations over the keys, identically for every server.
                let n = turn.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let key = format!("bench/{:012}", (n >> 20) % keys).into_bytes();
                let at = Instant::now();
                let done = if (n >> 8) % 100 < reads {
                    target.get(&key, &ReadArgs::default()).await.map(drop)
                } else {
                    let mut value = n.to_le_bytes().repeat(size.div_ceil(8));
                    value.truncate(size);
                    target.put(key, value, 0).await.map(drop)
                };
                match done {
                    Ok(()) => times.push(u32::try_from(at.elapsed().as_micros()).unwrap_or(u32::MAX)),
                    Err(e) => errors.push(e.text),
                }
            }
            (times, errors)
        });
    }
    let (mut times, mut errors) = (Vec::new(), Vec::new());
    while let Some(done) = all.join_next().await {
        if let Ok((t, e)) = done {
            times.extend(t);
            errors.extend(e);
        }
    }
    (times, errors, begun.elapsed())
}
