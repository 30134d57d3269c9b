//! Infers which dead unit is the server of a closed port, when no setting names that port.

use std::time::Duration;

use qd_catalog::{Catalog, Marker, Program};
use qd_diagnosis::{Endpoint, Entity};
use qd_host_model::{Sample, evidence::ErrorClass};
use qd_service_logs::query_journal;
use qd_services::settings::{Launch, Settings, down_servers};

use super::{units, unsupervised::is_announcement};

/// The units that are examined. Few are down on a server that is looked after.
const MAX_UNITS: usize = 8;
const MAX_JOURNAL_BYTES: usize = 256 << 10;
/// A unit that failed earlier is not tied by its time alone to a port that is missed now.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(30 * 60);

/// The reason to take a dead unit for the server of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerClue {
    /// An earlier run logged that it listens there.
    Announced,
    /// The catalogue or /etc/services gives its program that port.
    UsualPort,
    /// It has failed, and its files have the number, as a comment with the default does.
    Mentioned,
    /// It is the only unit that has just failed and has no known port.
    JustFailed,
}

impl ServerClue {
    /// Returns the clue as a clause about the unit.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Announced => "an earlier run logged that it listens there",
            Self::UsualPort => "that is the usual port of its program",
            Self::Mentioned => "its configuration mentions that port",
            Self::JustFailed => "it has just failed, and no other service is known to have that port",
        }
    }
}

/// Returns the dead unit that probably serves a port of the host. It runs `journalctl` and `systemctl`.
#[must_use]
pub fn presumed_server(sample: &Sample, port: u16) -> Option<(Entity, ServerClue)> {
    let mut down = down_servers(sample);
    down.truncate(MAX_UNITS);
    let number = port.to_string();
    if let Some((unit, _)) = down.iter().find(|(unit, _)| has_announced(&unit.name, &number)) {
        return Some((unit.clone(), ServerClue::Announced));
    }
    let registry = std::fs::read_to_string(qd_inspect::path("/etc/services")).unwrap_or_default();
    let names = registered_names(&registry, port);
    let has_usual_port = |launch: &Launch| {
        program(launch).is_some_and(|program| program.usual_ports.contains(&port))
            || names.iter().any(|name| is_named_after(launch, name))
    };
    if let Some((unit, _)) = down.iter().find(|(_, launch)| has_usual_port(launch)) {
        return Some((unit.clone(), ServerClue::UsualPort));
    }
    let unexplained = down.iter().filter_map(|(unit, launch)| {
        let age = failure_age(sample, &unit.name)?;
        let settings = Settings::read(sample, unit, None);
        let is_mentioned = settings.files.iter().any(|file| has_number(&file.text, &number));
        let clue = match () {
            () if is_mentioned => ServerClue::Mentioned,
            // The usual server of a registered port may simply not be installed.
            () if age <= MAX_FAILURE_AGE && names.is_empty() => ServerClue::JustFailed,
            () => return None,
        };
        may_serve(sample, unit, launch, &settings, port).then(|| (unit.clone(), clue))
    });
    let mut found = Vec::from_iter(unexplained);
    if found.iter().any(|(_, clue)| *clue == ServerClue::Mentioned) {
        found.retain(|(_, clue)| *clue == ServerClue::Mentioned);
    }
    found.pop().filter(|_| found.is_empty())
}

fn program(launch: &Launch) -> Option<&'static Program> {
    let catalog = Catalog::current();
    let by_executable = catalog
        .by_executable(launch.program())
        .filter(|program| program.is_service());
    by_executable.or_else(|| catalog.by_name(&launch.name))
}

fn has_announced(unit: &str, port: &str) -> bool {
    let (unit, pattern) = (format!("--unit={unit}"), format!("--grep=\\b{port}\\b"));
    let records = query_journal(&["--lines=50", &unit, &pattern], MAX_JOURNAL_BYTES).unwrap_or_default();
    String::from_utf8_lossy(&records).lines().any(|line| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
        is_announcement(record["MESSAGE"].as_str().unwrap_or_default(), port)
    })
}

/// Returns the names and aliases of a port in the text of /etc/services.
fn registered_names(registry: &str, port: u16) -> Vec<&str> {
    let names = registry.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let (name, number) = (words.next()?, words.next()?.split('/').next()?);
        (number.parse() == Ok(port)).then(|| words.chain([name]))
    });
    names.flatten().collect()
}

/// Returns whether a unit or its program has a protocol's name, as `rsync`, `zabbix-agent` and `ntpd` do.
fn is_named_after(launch: &Launch, protocol: &str) -> bool {
    let unit = launch.name.split(['.', '@']).next().unwrap_or_default();
    let suffixes = [unit, launch.program()].map(|name| name.strip_prefix(protocol));
    (suffixes.into_iter().flatten()).any(|suffix| ["", "d", "-server", "-daemon"].contains(&suffix))
}

fn has_number(text: &str, number: &str) -> bool {
    text.split(|letter: char| !letter.is_alphanumeric())
        .any(|word| word == number)
}

/// Returns the time since a unit failed, or `None` if it has not failed.
fn failure_age(sample: &Sample, name: &str) -> Option<Duration> {
    let unit = sample.units.iter().find(|unit| unit.name == name)?;
    let is_restarting = (unit.sub_state.as_deref()).is_some_and(|state| state.starts_with("auto-restart"));
    let has_failed = is_restarting || unit.active_state.as_deref() == Some("failed");
    has_failed.then(|| sample.uptime.saturating_sub(unit.changed_at.unwrap_or_default()))
}

/// Returns false for a unit that has another port, is a worker, or may have failed as a client of the closed port.
fn may_serve(sample: &Sample, unit: &Entity, launch: &Launch, settings: &Settings, port: u16) -> bool {
    let has_other_port =
        !settings.listeners.is_empty() || program(launch).is_some_and(|known| !known.usual_ports.is_empty());
    let is_worker_word = |word: &str| {
        Catalog::current()
            .markers(Marker::WorkerWord)
            .any(|known| known == word)
    };
    let is_called = |upstream: &Endpoint| matches!(upstream, Endpoint::Tcp(address, _) if address.port() == port);
    if has_other_port
        || launch.name.split(['-', '_', '.', '@']).any(is_worker_word)
        || settings.upstreams.iter().any(is_called)
    {
        return false;
    }
    let record = units::examine(sample, &unit.name, 0).unwrap_or_default();
    let mut lines = record.logs.iter().flat_map(|log| &log.last_lines);
    lines.all(|line| line.message.class != ErrorClass::Refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_has_the_port_that_is_registered_for_its_name() {
        let registry = "# 873/tcp\nrsync\t873/tcp\nntp 123/udp timesync # the time\nbroken\n";
        assert_eq!(registered_names(registry, 123), ["timesync", "ntp"]);
        let is_server = |unit: &str, port| {
            let mut launch = Launch::default();
            unit.clone_into(&mut launch.name);
            registered_names(registry, port)
                .iter()
                .any(|name| is_named_after(&launch, name))
        };
        assert!(is_server("rsync.service", 873) && is_server("ntpd.service", 123));
        assert!(!is_server("rsync-photos.service", 873) && !is_server("rsync.service", 123));
    }
}
