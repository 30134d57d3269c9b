//! Queries the state of units with `systemctl`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use qd_host_model::Unit;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::dir::lossy;

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_OUTPUT_SIZE: usize = 8 << 20;
/// The number of units whose properties are requested in one query. Each costs systemd about a millisecond.
const MAX_SHOWN: usize = 32;
const PROPERTIES: &str =
    "--property=Id,Description,ActiveState,SubState,Result,NRestarts,StateChangeTimestampMonotonic";
const JOB_TYPES: [&str; 6] = ["start", "stop", "restart", "reload", "try-restart", "verify-active"];

/// Lists the units that are not inactive. Properties are requested for those that changed, are in transition or are
/// named in `restarted`; the others keep what `known` has.
pub(super) fn query(
    program: &Path,
    known: &BTreeMap<String, Unit>,
    restarted: &BTreeSet<String>,
) -> io::Result<BTreeMap<String, Unit>> {
    let listing = run(program, ["list-units", "--plain", "--no-legend", "--full"])?;
    let mut units = BTreeMap::new();
    let mut wanted = Vec::new();
    for listed in listing.lines().filter_map(parse_listed) {
        let state = listed.active_state.as_deref();
        let is_service = listed.name.ends_with(".service");
        if !is_service && !listed.name.ends_with(".scope") && state != Some("failed") {
            continue;
        }
        let old = known.get(&listed.name);
        let same = old.filter(|old| (&old.active_state, &old.sub_state) == (&listed.active_state, &listed.sub_state));
        let lacks_properties = same.is_none_or(|same| same.result.is_none());
        if restarted.contains(&listed.name) || !matches!(state, Some("active" | "failed")) {
            wanted.push((0, listed.name.clone()));
        } else if lacks_properties && (state == Some("failed") || (old.is_some() && same.is_none())) {
            wanted.push((1, listed.name.clone()));
        } else if lacks_properties && is_service {
            wanted.push((2, listed.name.clone()));
        }
        units.insert(listed.name.clone(), same.cloned().unwrap_or(listed));
    }
    wanted.sort();
    if !wanted.is_empty() {
        let names = wanted.iter().take(MAX_SHOWN).map(|(_, name)| name.as_str());
        // The listed states are still valid if this fails, as it does for a unit that has just been unloaded.
        let shown = run(program, ["show", PROPERTIES, "--"].into_iter().chain(names)).unwrap_or_default();
        for unit in shown.split("\n\n").filter_map(parse_shown) {
            if let Some(listed) = units.get_mut(&unit.name) {
                *listed = unit;
            }
        }
    }
    Ok(units)
}

/// Parses the columns UNIT, LOAD, ACTIVE, SUB, JOB (only while a job is queued) and DESCRIPTION.
fn parse_listed(line: &str) -> Option<Unit> {
    let mut words = line
        .split_whitespace()
        .skip_while(|word| !word.contains('.'))
        .peekable();
    let (name, _, active, sub) = (words.next()?, words.next()?, words.next()?, words.next()?);
    words.next_if(|word| active != "failed" && JOB_TYPES.contains(word));
    Some(Unit {
        name: name.to_owned(),
        description: Some(words.collect::<Vec<_>>().join(" ")),
        active_state: Some(active.to_owned()),
        sub_state: Some(sub.to_owned()),
        ..Unit::default()
    })
}

fn parse_shown(block: &str) -> Option<Unit> {
    let value = |name: &str| {
        block
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
    };
    let text = |name: &str| value(name).filter(|value| !value.is_empty()).map(str::to_owned);
    let micros = value("StateChangeTimestampMonotonic").and_then(|micros| micros.parse().ok());
    Some(Unit {
        name: text("Id")?,
        cgroup: None,
        description: text("Description"),
        active_state: text("ActiveState"),
        sub_state: text("SubState"),
        result: text("Result"),
        restarts: value("NRestarts").and_then(|count| count.parse().ok()),
        changed_at: micros.filter(|micros| *micros > 0).map(Duration::from_micros),
    })
}

fn run<'a>(program: &Path, arguments: impl IntoIterator<Item = &'a str>) -> io::Result<String> {
    let mut command = Command::new(program);
    command.args(["--no-pager", "--no-ask-password"]).args(arguments);
    command
        .env("LC_ALL", "C")
        .env("SYSTEMD_COLORS", "0")
        .env("SYSTEMD_URLIFY", "0");
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let output = read_output(&mut child);
    if output.is_err() {
        let _ = child.kill();
    }
    let status = child.wait()?;
    match output? {
        output if status.success() => Ok(lossy(output)),
        _ => Err(io::Error::other(status.to_string())),
    }
}

fn read_output(child: &mut Child) -> io::Result<Vec<u8>> {
    let deadline = Instant::now() + TIMEOUT;
    let mut pipe = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut output = Vec::new();
    let mut chunk = [0; 8192];
    while output.len() < MAX_OUTPUT_SIZE {
        let left = Timespec::try_from(deadline.saturating_duration_since(Instant::now())).unwrap_or_default();
        match poll(&mut [PollFd::new(&pipe, PollFlags::IN)], Some(&left)) {
            Ok(0) => return Err(io::ErrorKind::TimedOut.into()),
            Err(rustix::io::Errno::INTR) => continue,
            result => result?,
        };
        match pipe.read(&mut chunk)? {
            0 => return Ok(output),
            length => output.extend_from_slice(&chunk[..length]),
        }
    }
    Err(io::Error::other("too much output"))
}
