//! Gathers the services, logs and changes of this machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    rc::Rc,
    time::{Duration, Instant},
};

use qd_diagnosis::{Coverage, Endpoint, RunResult, RunState, Visibility, list, text};
use qd_host_discovery::{ChangeCollector, ChangeConfig};
use qd_host_model::{
    Container, container_id,
    evidence::{ErrorMessage, LogOrigin},
};
use qd_root::Capability;
use qd_service_logs::{Extent, has_journal, program_of_log, read_range, rotations, unrotated};
use qd_watch_evidence::{FoundLog, find_logs};

use super::{
    AREA,
    events::EventKind,
    history::{History, Line, Log, MACHINE, Occurrence, Period, seconds, timestamp},
    journal,
    record::Recorder,
};
use crate::{
    investigation::Investigation,
    path::Path,
    scene::{Scene, Service, bound_endpoint},
};

const MAX_CHANGES: usize = 5000;
const CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Logs that are binary, or that are read as changes.
const SKIPPED_LOGS: [&str; 6] = [
    "/wtmp",
    "/btmp",
    "/lastlog",
    "/faillog",
    "/dpkg.log",
    "/alternatives.log",
];

fn add_service(history: &mut History, scene: &Scene, service: &Service) -> usize {
    let index = history.party(service.entity.clone());
    let party = &mut history.parties[index];
    party.program = service.process_name().map(|it| it.name);
    party.started = service
        .processes
        .iter()
        .map(|it| seconds(scene.sample.start_time(it.id)))
        .min();
    party.endpoints.extend(service.listeners.iter().map(bound_endpoint));
    index
}

fn add_parties(history: &mut History, scene: &Scene, path: &Path) {
    for hop in &path.hops {
        let Some(service) = &hop.service else { continue };
        let index = add_service(history, scene, service);
        let callers = std::iter::successors(hop.caller, |it| path.hops[*it].caller);
        let party = &mut history.parties[index];
        party
            .depth
            .get_or_insert(callers.filter(|it| path.hops[*it].service.is_some()).count() as u32);
        party
            .endpoints
            .extend(hop.endpoint.iter().chain(&hop.settings.listeners).cloned());
    }
    let owners = scene.listeners().filter_map(|it| scene.sample.process(it.owner?));
    for entity in BTreeSet::from_iter(
        owners
            .filter(|it| it.info.name != "systemd")
            .map(|it| scene.entity_of(it)),
    ) {
        add_service(history, scene, &scene.service(&entity));
    }
    for (declared, processes) in qd_services::settings::declared_services(&scene.sample) {
        if let Some(main) = processes
            .first()
            .filter(|_| declared.kind == qd_diagnosis::EntityKind::Program)
        {
            let index = history.party(scene.entity_of(main));
            history.parties[index].alias = Some(declared.name);
        }
    }
    for container in &scene.evidence.containers {
        let index = history.party(container.entity());
        history.logs.extend(last_exit(container, index, history.period));
        let endpoints = &mut history.parties[index].endpoints;
        let names = container
            .aliases
            .iter()
            .chain(&container.service)
            .chain([&container.name]);
        endpoints.extend(names.map(|it| Endpoint::Name(it.clone(), None)));
        endpoints.extend(container.published_ports.iter().map(|it| Endpoint::Tcp(it.0, None)));
        for (ip, _) in &container.addresses {
            endpoints.extend(
                container
                    .exposed_ports
                    .iter()
                    .map(|port| Endpoint::Tcp(SocketAddr::new(*ip, *port), None)),
            );
        }
    }
}

/// Returns the runtime's record of a container's last exit and next start. A program that is killed logs nothing.
fn last_exit(container: &Container, subject: usize, period: Period) -> Option<Log> {
    let run = &container.lifecycle;
    let end = run
        .ended_at
        .filter(|it| period.contains(seconds(*it)) && !container.is_one_off && !container.has_finished())?;
    let exit = match (run.result, run.exit_code) {
        (RunResult::OutOfMemory, _) => (EventKind::OomKill, "the container ran out of memory".to_owned()),
        (RunResult::Failure, Some(code)) if run.state != RunState::Stopped => {
            (EventKind::Crash, format!("the container exited with status {code}"))
        }
        _ => (EventKind::Stop, "the container exited".to_owned()),
    };
    let start = run
        .started_at
        .filter(|it| *it > end)
        .map(|it| (it, (EventKind::Start, "the container started".to_owned())));
    let patterns = [(end, exit)].into_iter().chain(start).map(|(time, (kind, text))| {
        let line = Rc::new(Line {
            message: ErrorMessage {
                text,
                ..ErrorMessage::default()
            },
            kind,
            subject,
            duration: None,
        });
        vec![Occurrence {
            period: Period::at(seconds(time)),
            count: 1,
            line,
        }]
    });
    Some(Log {
        label: format!("the records of {}", container.client),
        // It does not stand in for the container's own log.
        owner: MACHINE,
        extent: Extent {
            start: Some(seconds(end)),
            ..Extent::default()
        },
        traffic: Vec::new(),
        patterns: patterns.collect(),
    })
}

/// Returns the party that a file's name or directory suggests.
pub(super) fn owner_by_name(history: &mut History, label: &str) -> usize {
    if let Some(program) = program_of_log(label, None).filter(|program| program.is_user_defined) {
        return history.party_named(&program.name);
    }
    let label = unrotated(label);
    let mut parts = label
        .rsplit('/')
        .filter(|it| !matches!(*it, "" | "var" | "log" | "logs"));
    let file = parts.next().unwrap_or(&label);
    let stem = file.rsplit_once('.').map_or(file, |it| it.0);
    // A supervisor names each log after its program, and then the stream.
    if label.contains("/supervisor/") || label.contains("/.pm2/") {
        let end = ["-std", "-err", "-out", "."]
            .iter()
            .filter_map(|it| stem.find(it))
            .min();
        return history.party_named(&stem[..end.unwrap_or(stem.len())]);
    }
    let is_generic = [
        "access", "error", "app", "out", "std", "current", "prod", "server", "slow",
    ]
    .iter()
    .any(|it| stem.contains(it));
    history.party_named(
        parts
            .next()
            .filter(|_| is_generic && history.find(stem).is_none())
            .unwrap_or(stem),
    )
}

fn owner(history: &mut History, scene: &Scene, log: &FoundLog) -> usize {
    let writer = log.writers.first().filter(|it| {
        // These write the logs of other programs.
        let is_collector = ["syslog", "supervisord", "PM2", "systemd"]
            .iter()
            .any(|name| it.info.name.contains(name));
        !is_collector && (log.origin == LogOrigin::Attached || !log.label.contains("deploy"))
    });
    match writer {
        Some(writer) => history.party(scene.entity_of(writer)),
        None => owner_by_name(history, &log.label),
    }
}

struct Source {
    path: String,
    label: String,
    owner: usize,
}

/// Returns one file of each log.
fn sources(history: &mut History, scene: &Scene, path: &Path, notices: &mut Vec<String>) -> Vec<Source> {
    let mut all = BTreeMap::new();
    let mut add = |path: &str, label: &str, owner| {
        let (key, path, label) = (unrotated(path), path.to_owned(), label.to_owned());
        if !SKIPPED_LOGS.iter().any(|it| key.ends_with(it)) {
            all.entry(key).or_insert(Source { path, label, owner });
        }
    };
    for container in scene
        .evidence
        .containers
        .iter()
        .filter(|it| container_id(&it.id) == Some(&it.id))
    {
        let file = format!("/var/lib/docker/containers/{0}/{0}-json.log", container.id);
        add(&file, &file, history.party(container.entity()));
    }
    let mut found = find_logs(&scene.sample, timestamp(history.period.start), notices);
    found.sort_by_key(|it| it.path.len());
    for log in found.iter().filter(|it| it.origin == LogOrigin::Attached) {
        add(&log.path, &log.label, owner(history, scene, log));
    }
    for hop in &path.hops {
        for (service, log) in hop
            .settings
            .logs
            .iter()
            .filter_map(|log| Some((hop.service.as_ref()?, log)))
        {
            add(&log.path, &log.label, history.party(service.entity.clone()));
        }
    }
    for log in &found {
        add(&log.path, &log.label, owner(history, scene, log));
    }
    all.into_values().collect()
}

/// Records the files of one log.
pub(super) fn read_log(
    recorder: &mut Recorder,
    path: &str,
    label: &str,
    owner: usize,
    deadline: Instant,
) -> io::Result<()> {
    let period = recorder.history.period;
    let (extent, result) = read_range(path, period.start..=period.end, deadline, &mut |entry, time| {
        recorder.add(label, owner, entry, time);
    });
    recorder.finish_source(extent);
    result
}

fn read_files(investigation: &Investigation, recorder: &mut Recorder, sources: Vec<Source>, deadline: Instant) {
    let start = recorder.history.period.start;
    let size = |it: &Source| {
        rotations(&it.path)
            .iter()
            .filter(|it| it.1.mtime() >= start)
            .map(|it| it.1.len())
            .sum::<u64>()
    };
    // Small logs come first, and leave their time to the large ones.
    let (mut sources, mut failures) = (sources, BTreeMap::<_, Vec<_>>::new());
    sources.sort_by_cached_key(size);
    for (index, it) in sources.iter().enumerate() {
        if let Err(error) = read_log(
            recorder,
            &it.path,
            &it.label,
            it.owner,
            super::share(deadline, sources.len() - index),
        ) {
            failures
                .entry((recorder.history.is_entry(it.owner), error.kind()))
                .or_default()
                .push(it.label.clone());
        }
    }
    for ((is_entry, kind), labels) in failures {
        let reason = text!(
            "Cannot read {} or its rotated files: {}",
            list(labels),
            kind.to_string()
        );
        let gap = if is_entry {
            Coverage::hidden(AREA, reason)
        } else {
            Coverage::partial(AREA, reason)
        };
        investigation.gap(match kind {
            io::ErrorKind::PermissionDenied => gap.with_remedy(qd_root::remedy(Capability::DacOverride)),
            _ => gap,
        });
    }
}

pub(super) fn collect(
    investigation: &Investigation,
    scene: &Scene,
    path: &Path,
    period: Period,
    deadline: Instant,
) -> History {
    let mut config = ChangeConfig::default();
    (config.period, config.limit) = (scene.sample.time.since(timestamp(period.start)), MAX_CHANGES);
    let mut changes = ChangeCollector::new(config);
    changes.update(&scene.sample);

    let (mut recorder, mut notices) = (Recorder::new(History::new(period)), Vec::new());
    add_parties(&mut recorder.history, scene, path);
    let sources = sources(&mut recorder.history, scene, path, &mut notices);
    if has_journal() {
        let extent = journal::read(&mut recorder, super::share(deadline, 2)).inspect_err(|error| {
            let gap = Coverage::hidden(AREA, text!("Cannot read the journal: {}", error.to_string()));
            investigation.gap(gap.with_remedy(qd_root::remedy(Capability::DacOverride)));
        });
        recorder.finish_source(extent.unwrap_or_default());
    }
    read_files(investigation, &mut recorder, sources, deadline);

    changes.update(&scene.sample);
    while changes.is_loading() && Instant::now() < deadline {
        std::thread::sleep(CHANGE_POLL_INTERVAL);
        changes.update(&scene.sample);
    }
    notices.extend(changes.is_loading().then(|| "Reading the changes timed out".to_owned()));
    for notice in notices.into_iter().chain(changes.notices()) {
        investigation.gap(Coverage::partial(AREA, notice));
    }
    let hidden = (scene.window.coverage()).filter(|it| it.area == "logs" && it.visibility == Visibility::Hidden);
    hidden.for_each(|gap| investigation.gap(gap.clone()));
    recorder.history.changes = changes.changes().to_vec();
    recorder.history
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_container_has_its_exit_and_start_on_record() {
        let mut container = Container::default();
        let run = &mut container.lifecycle;
        (run.state, run.result) = (RunState::Running, RunResult::OutOfMemory);
        (run.ended_at, run.started_at) = (Some(timestamp(10)), Some(timestamp(40)));
        let log = last_exit(&container, 1, Period::new(0, 60)).unwrap();
        let events = Vec::from_iter(log.patterns.iter().flatten().map(|it| (it.period.start, it.line.kind)));
        assert_eq!(events, [(10, EventKind::OomKill), (40, EventKind::Start)]);
        assert!(last_exit(&container, 1, Period::new(50, 60)).is_none());
    }
}
