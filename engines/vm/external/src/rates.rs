//! The rates of guests' disk and network I/O. Disks are counted by QEMU: `/proc` misses what the page cache serves.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use crate::{Guest, Interface, State, depth::QUERY_TIMEOUT, monitor::Connection};

/// The time between samples after the first two. Each runs virsh or occupies a monitor.
const INTERVAL: Duration = Duration::from_secs(10);

/// The bytes in both directions, with the time of their reading.
type Counters = Option<(Instant, [u64; 2])>;

#[derive(Debug, Default, Clone, Copy)]
struct Sample {
    counters: Counters,
    rates: [Option<u64>; 2],
}

impl Sample {
    fn advance(&mut self, counters: Counters) {
        self.rates = [0, 1].map(|index| {
            let ((then, old), (now, new)) = self.counters.zip(counters)?;
            Some((new[index].checked_sub(old[index])? as f64 / (now - then).as_secs_f64()) as u64)
        });
        self.counters = counters;
    }
}

#[derive(Debug, Default)]
pub(crate) struct IoMeter {
    /// The disk and network samples by run ID.
    samples: HashMap<String, [Sample; 2]>,
    next_query: Option<Instant>,
}

/// Sums the counters of `virsh domstats` or `info blockstats` over all disks.
fn disk_bytes(output: &str) -> Option<[u64; 2]> {
    let sum = |keys: [&str; 2]| {
        let pairs = output.split_whitespace().filter_map(|it| it.split_once('='));
        let wanted = pairs.filter(|(key, _)| keys.iter().any(|it| key.ends_with(it)));
        wanted.filter_map(|(_, it)| it.parse().ok()).reduce(u64::saturating_add)
    };
    Some([sum(["rd.bytes", "rd_bytes"])?, sum(["wr.bytes", "wr_bytes"])?])
}

/// Queries a guest's manager. `outputs` caches virsh's output by URI.
fn disk_counters(guest: &Guest, outputs: &mut HashMap<String, (String, Instant)>) -> Counters {
    if guest.state == State::Unknown || guest.disks.as_ref().is_some_and(Vec::is_empty) {
        return None;
    }
    let process = guest.access.process.as_ref().filter(|it| !it.is_stopped)?;
    if let Some(virsh) = &guest.access.virsh {
        let command = ["--readonly", "domstats", "--block", "--nowait", "--list-active"];
        let query = || (virsh.run(&command, QUERY_TIMEOUT).unwrap_or_default(), Instant::now());
        let (output, at) = outputs.entry(virsh.0.clone()).or_insert_with(query);
        let heading = format!("{}'\n", guest.name);
        return Some((
            *at,
            disk_bytes(output.split("Domain: '").find_map(|it| it.strip_prefix(&heading))?)?,
        ));
    }
    let output = Connection::open(&guest.access.monitors, process, QUERY_TIMEOUT)
        .ok()?
        .hmp("info blockstats")
        .ok()?;
    Some((Instant::now(), disk_bytes(&output)?))
}

fn network_bytes(guest: &Guest) -> Option<[u64; 2]> {
    let all = guest.interfaces.as_ref().filter(|it| !it.is_empty())?;
    let sum = |bytes: fn(&Interface) -> Option<u64>| all.iter().map(bytes).sum::<Option<u64>>();
    Some([sum(|it| it.rx_bytes)?, sum(|it| it.tx_bytes)?])
}

impl IoMeter {
    pub(crate) fn measure(&mut self, guests: &mut [Guest]) {
        let (now, known, mut outputs) = (Instant::now(), std::mem::take(&mut self.samples), HashMap::new());
        let is_due = self.next_query.is_none_or(|at| at <= now);
        if is_due {
            self.next_query = Some(self.next_query.map_or(now, |_| now + INTERVAL));
        }
        for guest in guests {
            let [mut disk, mut network] = known.get(&guest.run_id()).copied().unwrap_or_default();
            if is_due {
                disk.advance(disk_counters(guest, &mut outputs));
            }
            network.advance(network_bytes(guest).map(|it| (now, it)));
            [guest.disk_read_rate, guest.disk_write_rate] = disk.rates;
            [guest.net_rx_rate, guest.net_tx_rate] = network.rates;
            self.samples.insert(guest.run_id(), [disk, network]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_all_disks_and_are_unknown_after_a_counter_reset() {
        let (mut sample, start) = (Sample::default(), Instant::now());
        for (seconds, output, rates) in [
            (0, "block.0.rd.bytes=10\nblock.0.wr.bytes=20", [None, None]),
            (
                2,
                "a: rd_bytes=10 wr_bytes=40\nb: rd_bytes=8 wr_bytes=0",
                [Some(4), Some(10)],
            ),
            (3, "a: rd_bytes=0 wr_bytes=40", [None, Some(0)]),
            (4, "", [None, None]),
        ] {
            sample.advance(disk_bytes(output).map(|it| (start + Duration::from_secs(seconds), it)));
            assert_eq!(sample.rates, rates);
        }
    }
}
