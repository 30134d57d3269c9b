//! The collectors `cpu`, `host`, `load`, `memory`, `network` and `tcp`.

use std::{collections::HashSet, path::Path};

use super::{
    config::Filter,
    readings::{Outcome, Readings, column, lookup, page_bytes, read_text, seconds},
};

pub(super) fn cpu(procfs: &Path, sysfs: &Path, out: &mut Readings) -> Outcome {
    let (mut logical, mut cores) = (0.0, HashSet::new());
    for line in read_text(&procfs.join("stat"))?.lines() {
        let cpu = line.strip_prefix("cpu").and_then(|rest| rest.split_once(' '));
        let Some((cpu, times)) = cpu.filter(|(cpu, _)| !cpu.is_empty()) else {
            continue;
        };
        for (index, mode) in ["user", "nice", "system", "idle", "io_wait"].into_iter().enumerate() {
            out.counter(
                "cpu_seconds_total",
                column(times, index).map(seconds),
                &[("cpu", cpu), ("mode", mode)],
            );
        }
        logical += 1.0;
        cores.extend(read_text(
            &sysfs.join(format!("devices/system/cpu/cpu{cpu}/topology/thread_siblings_list")),
        ));
    }
    out.gauge("logical_cpus", Some(logical), &[]);
    out.gauge("physical_cpus", (!cores.is_empty()).then_some(cores.len() as f64), &[]);
    Ok(())
}

pub(super) fn uptime(procfs: &Path, out: &mut Readings) -> Outcome {
    out.gauge("uptime", column(&read_text(&procfs.join("uptime"))?, 0), &[]);
    out.gauge("boot_time", lookup(&read_text(&procfs.join("stat"))?, "btime"), &[]);
    Ok(())
}

pub(super) fn load(procfs: &Path, out: &mut Readings) -> Outcome {
    let text = read_text(&procfs.join("loadavg"))?;
    for (index, name) in ["load1", "load5", "load15"].into_iter().enumerate() {
        out.gauge(name, column(&text, index), &[]);
    }
    Ok(())
}

pub(super) fn memory(procfs: &Path, out: &mut Readings) -> Outcome {
    let table = read_text(&procfs.join("meminfo"))?;
    let bytes = |key: &str| Some(lookup(&table, &format!("{key}:"))? * 1024.0);
    let without =
        |total, parts: &[&str]| Some(bytes(total)? - parts.iter().filter_map(|part| bytes(part)).sum::<f64>());
    for (name, value) in [
        ("total", bytes("MemTotal")),
        ("free", bytes("MemFree")),
        ("available", bytes("MemAvailable")),
        ("active", bytes("Active")),
        ("buffers", bytes("Buffers")),
        ("cached", bytes("Cached")),
        ("shared", bytes("Shmem")),
        ("used", without("MemTotal", &["MemFree", "Buffers", "Cached"])),
        ("swap_free", bytes("SwapFree")),
        ("swap_total", bytes("SwapTotal")),
        ("swap_used", without("SwapTotal", &["SwapFree"])),
    ] {
        out.gauge(&format!("memory_{name}_bytes"), value, &[]);
    }
    let events = read_text(&procfs.join("vmstat"))?;
    out.counter(
        "memory_swapped_in_bytes_total",
        lookup(&events, "pswpin").map(page_bytes),
        &[],
    );
    out.counter(
        "memory_swapped_out_bytes_total",
        lookup(&events, "pswpout").map(page_bytes),
        &[],
    );
    Ok(())
}

pub(super) fn network(procfs: &Path, devices: &Filter, out: &mut Readings) -> Outcome {
    const COLUMNS: [(&str, usize); 7] = [
        ("receive_bytes", 0),
        ("receive_packets", 1),
        ("receive_errs", 2),
        ("transmit_bytes", 8),
        ("transmit_packets", 9),
        ("transmit_errs", 10),
        ("transmit_packets_drop", 11),
    ];
    let table = read_text(&procfs.join("net/dev"))?;
    let rows = table.lines().filter_map(|line| line.trim_start().rsplit_once(':'));
    for (device, counts) in rows.filter(|(device, _)| devices.selects(device)) {
        for (name, index) in COLUMNS {
            out.counter(
                &format!("network_{name}_total"),
                column(counts, index),
                &[("device", device)],
            );
        }
    }
    Ok(())
}

pub(super) fn tcp(procfs: &Path, out: &mut Readings) -> Outcome {
    /// In the order of the kernel's numbers, from 1.
    const STATES: [&str; 12] = [
        "established",
        "syn_sent",
        "syn_recv",
        "fin_wait1",
        "fin_wait2",
        "time_wait",
        "close",
        "close_wait",
        "last_ack",
        "listen",
        "closing",
        "new_syn_recv",
    ];
    // A kernel without IPv6 has no second table.
    let tables = read_text(&procfs.join("net/tcp"))? + &read_text(&procfs.join("net/tcp6")).unwrap_or_default();
    let hex = |digits: &str| u32::from_str_radix(digits, 16).ok();
    let sockets = tables.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip(3);
        let (state, queues) = (hex(words.next()?)?, words.next()?.split_once(':')?);
        Some((state, hex(queues.0)?, hex(queues.1)?))
    });
    let (mut counts, mut sending, mut receiving) = ([0.0; STATES.len() + 1], 0.0, 0.0);
    for (state, transmit_queue, receive_queue) in sockets {
        if let Some(count) = counts.get_mut(state as usize) {
            *count += 1.0;
        }
        sending += f64::from(transmit_queue);
        receiving += f64::from(receive_queue);
    }
    for (state, count) in STATES.into_iter().zip(counts.into_iter().skip(1)) {
        out.gauge("tcp_connections_total", Some(count), &[("state", state)]);
    }
    out.gauge("tcp_tx_queued_bytes_total", Some(sending), &[]);
    out.gauge("tcp_rx_queued_bytes_total", Some(receiving), &[]);
    Ok(())
}
