//! Block devices, network interfaces and TCP counters.

use std::{collections::HashMap, time::Duration};

use qd_host_model::{Disk, Interface, Sample, TcpCounters};
use qd_inspect::{
    Dir,
    fields::{numbers, paired_counter},
};

use crate::Context;

/// The unit of /proc/diskstats, whatever the device's sector size.
const SECTOR_SIZE: u64 = 512;
/// Ticks between reads of the attributes in sysfs.
const DISK_PERIOD: u64 = 60;
const LINK_PERIOD: u64 = 5;

#[derive(Clone, Copy, PartialEq)]
enum DiskKind {
    Partition,
    Physical,
    Stacked,
}

#[derive(Clone, Copy)]
struct Link {
    is_up: Option<bool>,
    is_virtual: bool,
}

#[derive(Default)]
pub(crate) struct Devices {
    disk_kinds: HashMap<String, DiskKind>,
    links: HashMap<String, Link>,
    /// The `major:minor` of each stacked device.
    stacked: Vec<String>,
    /// The TCP lines of /proc/net/snmp, and the counters that were read with them.
    tcp: (String, Option<TcpCounters>),
}

impl Devices {
    pub(crate) fn read(&mut self, cx: &Context, sample: &mut Sample) {
        sample.disks = self.disks(cx);
        sample.interfaces = self.interfaces(cx);
        let snmp = cx.proc.text("net/snmp").unwrap_or_default();
        let lines: Vec<&str> = snmp.lines().filter(|line| line.starts_with("Tcp:")).collect();
        let lines = lines.join("\n");
        // The extended counters are expensive to read, and do not move without a segment.
        if lines != self.tcp.0 {
            let counters = tcp_counters(&cx.proc, &lines);
            self.tcp = (lines, counters);
        }
        sample.tcp = self.tcp.1;
    }

    /// Returns whether the device `major:minor` passes its I/O to others.
    pub(crate) fn is_stacked(&self, number: &str) -> bool {
        self.stacked.iter().any(|stacked| stacked == number)
    }

    fn disks(&mut self, cx: &Context) -> Vec<Disk> {
        if cx.is_turn(DISK_PERIOD, 0) {
            self.disk_kinds.clear();
        }
        self.stacked.clear();
        let mut disks = Vec::new();
        for line in cx.proc.table("diskstats").unwrap_or_default().lines() {
            let mut words = line.split_ascii_whitespace();
            let (Some(major), Some(minor), Some(name)) = (words.next(), words.next(), words.next()) else {
                continue;
            };
            let counters: Vec<u64> = words.take(10).map_while(|word| word.parse().ok()).collect();
            let [
                reads,
                _,
                read_sectors,
                read_ms,
                writes,
                _,
                write_sectors,
                write_ms,
                in_flight,
                busy_ms,
            ] = counters[..]
            else {
                continue;
            };
            if reads == 0 && writes == 0 && in_flight == 0 {
                continue;
            }
            let kind = *self
                .disk_kinds
                .entry(name.to_owned())
                .or_insert_with(|| disk_kind(&cx.sys, name, &disks));
            match kind {
                DiskKind::Partition => continue,
                DiskKind::Stacked => self.stacked.push(format!("{major}:{minor}")),
                DiskKind::Physical => {}
            }
            disks.push(Disk {
                name: name.to_owned(),
                reads,
                writes,
                read_bytes: read_sectors.saturating_mul(SECTOR_SIZE),
                write_bytes: write_sectors.saturating_mul(SECTOR_SIZE),
                read_time: Duration::from_millis(read_ms),
                write_time: Duration::from_millis(write_ms),
                busy_time: Duration::from_millis(busy_ms),
                in_flight,
                is_stacked: kind == DiskKind::Stacked,
            });
        }
        disks.sort_by(|a, b| a.name.cmp(&b.name));
        disks
    }

    fn interfaces(&mut self, cx: &Context) -> Vec<Interface> {
        let mut old_links = std::mem::take(&mut self.links);
        let mut interfaces = Vec::new();
        for (index, line) in cx.proc.table("net/dev").unwrap_or_default().lines().enumerate() {
            let Some((name, counters)) = line.rsplit_once(':') else {
                continue;
            };
            let counters: Vec<u64> = numbers::<12>(counters).into_iter().flatten().collect();
            let [
                rx_bytes,
                rx_packets,
                rx_errors,
                rx_drops,
                _,
                _,
                _,
                _,
                tx_bytes,
                tx_packets,
                tx_errors,
                tx_drops,
            ] = counters[..]
            else {
                continue;
            };
            let name = name.trim();
            let cached = old_links
                .remove_entry(name)
                .filter(|_| !cx.is_turn(LINK_PERIOD, index as u64));
            let (key, link) = cached.unwrap_or_else(|| (name.to_owned(), link(&cx.sys, name)));
            self.links.insert(key, link);
            interfaces.push(Interface {
                name: name.to_owned(),
                is_up: link.is_up,
                is_virtual: link.is_virtual,
                rx_bytes,
                tx_bytes,
                rx_packets,
                tx_packets,
                errors: rx_errors.saturating_add(tx_errors),
                drops: rx_drops.saturating_add(tx_drops),
            });
        }
        interfaces.sort_by(|a, b| a.name.cmp(&b.name));
        interfaces
    }
}

/// Classifies a device. `earlier` holds the disks that precede it in /proc/diskstats.
fn disk_kind(sys: &Dir, name: &str, earlier: &[Disk]) -> DiskKind {
    let Ok(device) = sys.child(format!("block/{}", name.replace('/', "!"))) else {
        let is_partition_of = |disk: &Disk| {
            let separator = if disk.name.ends_with(|c: char| c.is_ascii_digit()) {
                "p"
            } else {
                ""
            };
            let index = name
                .strip_prefix(&disk.name)
                .and_then(|rest| rest.strip_prefix(separator));
            index.is_some_and(|index| index.parse::<u32>().is_ok())
        };
        let is_partition = sys.stat("block").is_ok() || earlier.iter().any(is_partition_of);
        return if is_partition {
            DiskKind::Partition
        } else {
            DiskKind::Physical
        };
    };
    let mut has_lower_device = false;
    let _ = device.list("slaves", |_, _| {
        has_lower_device = true;
        false
    });
    // With NVMe multipath, `nvme0n1` passes its I/O to paths such as `nvme0c0n1`.
    let is_path = |disk: &Disk| {
        let parts = disk
            .name
            .split_once('c')
            .and_then(|(head, rest)| Some((head, rest.split_once('n')?.1)));
        parts.is_some_and(|(subsystem, namespace)| name == format!("{subsystem}n{namespace}"))
    };
    if has_lower_device || name.starts_with("loop") || (name.starts_with("nvme") && earlier.iter().any(is_path)) {
        DiskKind::Stacked
    } else {
        DiskKind::Physical
    }
}

fn link(sys: &Dir, name: &str) -> Link {
    let state = sys.text(format!("class/net/{name}/operstate")).ok();
    Link {
        // Drivers without carrier detection, such as loopback, report `unknown` while they are up.
        is_up: state.map(|state| matches!(state.trim(), "up" | "unknown")),
        is_virtual: sys.stat(format!("class/net/{name}/device")).is_err(),
    }
}

fn tcp_counters(proc: &Dir, tcp: &str) -> Option<TcpCounters> {
    let counter = |name| paired_counter(tcp, "Tcp:", name);
    let netstat = proc.text("net/netstat").unwrap_or_default();
    Some(TcpCounters {
        established: counter("CurrEstab")?,
        opened: counter("ActiveOpens")?,
        accepted: counter("PassiveOpens")?,
        segments_sent: counter("OutSegs")?,
        retransmitted: counter("RetransSegs")?,
        resets_sent: counter("OutRsts")?,
        listen_overflows: paired_counter(&netstat, "TcpExt:", "ListenOverflows"),
    })
}
