//! Finds the changes, actions and surges of traffic near an incident, and measures their ties to it. It does no I/O.

use std::{cmp::Reverse, collections::BTreeSet};

use qd_diagnosis::{Tie, TriggerKind};
use qd_host_model::{
    Change, ChangeKind,
    evidence::{ErrorClass, ErrorMessage},
    related_changes,
};

use super::{
    events::{self, EventKind},
    harm::HarmKind,
    history::{Line, Period, TopValues, seconds, timestamp, words},
    incident::{Clue, EDGE_TIME, Incident, Origin},
};

/// An action that follows the start of the harm by more seconds is a reaction to it.
const REACTION_TIME: i64 = 10;
/// A job logs its start and its end, while a daemon repeats its lines more often.
const MAX_JOB_LINES: u32 = 3;
/// Fewer requests overload nothing.
const MIN_SURGE_REQUESTS: u32 = 40;
/// The seconds of earlier requests from which their usual rate is known.
const MIN_BASELINE_TIME: i64 = 30;
/// Parts of the names of jobs that change an application.
const DEPLOYING_WORDS: [&str; 5] = ["deploy", "migrat", "release", "ansible", "puppet"];
/// Programs and verbs with which an operator only looks.
const READING_WORDS: [&str; 12] = [
    "cat",
    "less",
    "tail",
    "grep",
    "ls",
    "journalctl",
    "status",
    "df",
    "du",
    "top",
    "ss",
    "qd",
];

pub(super) enum Trigger<'a> {
    Change(&'a Change),
    /// A command, deployment, reload or job, and its line at the end of the harm.
    Action(&'a Clue<'a>, Option<&'a Line>),
    Surge(Surge<'a>),
}

pub(super) struct Surge<'a> {
    /// The ratio to the earlier rate of requests.
    pub(super) factor: f64,
    /// The client, the user agent and the path, if one has most requests and had few before.
    pub(super) origins: [Option<&'a str>; 3],
}

/// A possible trigger, and what was observed about it.
pub(super) struct TiedTrigger<'a> {
    pub(super) trigger: Trigger<'a>,
    pub(super) ties: BTreeSet<Tie>,
}

impl Trigger<'_> {
    pub(super) fn kind(&self) -> TriggerKind {
        match self {
            Self::Change(change) if change.kind == ChangeKind::Package => TriggerKind::Package,
            Self::Change(_) => TriggerKind::File,
            Self::Action(clue, _) if clue.line.kind == EventKind::Reload => TriggerKind::Reload,
            Self::Action(..) => TriggerKind::Action,
            Self::Surge(_) => TriggerKind::Surge,
        }
    }
}

fn observed<const N: usize>(tests: [(Tie, bool); N]) -> BTreeSet<Tie> {
    tests
        .into_iter()
        .filter_map(|(tie, holds)| holds.then_some(tie))
        .collect()
}

/// Returns the traffic during the harm, and the changes and actions that have any tie to its origin.
pub(super) fn find<'a>(incident: &'a Incident<'a>, origin: Origin<'a>) -> Vec<TiedTrigger<'a>> {
    let lead = Period::new(incident.surroundings().start, incident.onset.end);
    let is_recent = |change: &&Change| {
        matches!(change.kind, ChangeKind::Package | ChangeKind::File) && lead.contains(seconds(change.time))
    };
    let mut changes = Vec::from_iter(incident.history.changes.iter().filter(is_recent));
    changes.sort_by_key(|change| Reverse(change.time));
    let changes = changes.into_iter().map(|change| TiedTrigger {
        trigger: Trigger::Change(change),
        ties: change_ties(incident, origin, change),
    });

    let is_earlier = |clue: &&Clue<'_>| {
        clue.period.start <= incident.harm.period.start + REACTION_TIME && !clue.line.message.is_client_fault
    };
    let mut actions = Vec::from_iter(incident.clues.iter().filter(is_earlier));
    actions.sort_by_key(|clue| clue.line.kind);
    let actions = actions.into_iter().filter_map(|clue| action(incident, origin, clue));

    // The times of all of them are near the onset.
    let has_tie = |found: &TiedTrigger<'_>| found.ties.iter().any(|tie| *tie != Tie::AtOnset);
    let traffic = surge(incident).filter(|_| origin.is_contention());
    traffic
        .into_iter()
        .chain(changes.chain(actions).filter(has_tie))
        .collect()
}

fn surge<'a>(incident: &Incident<'a>) -> Option<TiedTrigger<'a>> {
    let (log, period) = (incident.harm.log, incident.harm.period.widened(5, 0));
    let (count, before) = (log.requests(period), Period::new(i64::MIN, incident.onset.start));
    let usual = log.expected_requests(Period::new(before.end + 1, before.end + 1 + period.length()));
    let known_from = log.traffic.first()?.period.start + MIN_BASELINE_TIME;
    let usual = if usual > 0.0 && known_from <= before.end {
        usual
    } else {
        log.expected_requests(period)
    };
    let calm = || (log.traffic.iter()).filter(|it| !it.period.overlaps(period.widened(EDGE_TIME, EDGE_TIME)));
    let origins = [0, 1, 2].map(|origin| {
        let (name, own) = TopValues::top(log.buckets(period).iter().map(|it| &it.origins[origin]))?;
        let otherwise: u32 = calm().map(|it| it.origins[origin].count(name)).sum();
        // It has half of the requests now, and less than a fifth otherwise.
        (2 * own >= count && 5 * otherwise < calm().map(|it| it.count).sum()).then_some(name)
    });
    let is_stranger =
        |origin: usize| origins[origin].is_some_and(|name| calm().all(|it| it.origins[origin].count(name) == 0));
    let ties = observed([
        (Tie::MainClient, origins[..2].iter().any(Option::is_some)),
        (Tie::NewClient, (0..2).any(is_stranger)),
    ]);
    let factor = f64::from(count) / usual;
    let is_measured = matches!(incident.harm.kind, HarmKind::Requests(_)) && usual > 0.0 && known_from <= period.start;
    (is_measured && count >= MIN_SURGE_REQUESTS).then_some(TiedTrigger {
        trigger: Trigger::Surge(Surge { factor, origins }),
        ties,
    })
}

/// Returns the message that gives the reason for an incident.
fn error<'a>(incident: &'a Incident<'a>, origin: Origin<'a>) -> Option<&'a ErrorMessage> {
    let cause = origin.cause()?;
    Some(&incident.last_words(cause).unwrap_or(cause).line.message)
}

fn change_ties<'a>(incident: &'a Incident<'a>, origin: Origin<'a>, change: &Change) -> BTreeSet<Tie> {
    let failed = origin.party(incident);
    let party = &incident.history.parties[failed];
    let is_file = change.kind == ChangeKind::File;
    let own = related_changes(
        std::slice::from_ref(change),
        party.program.as_deref(),
        Some(&party.entity.name),
        &[],
        timestamp(incident.onset.end),
    );
    // A package's scripts stop its service, which no edit of a file does.
    let is_impossible = is_file && origin.cause().is_some_and(|cause| cause.line.kind == EventKind::Stop);
    let was_applied = [EventKind::Stop, EventKind::Start, EventKind::Reload]
        .into_iter()
        .flat_map(|kind| incident.about(failed, kind))
        .any(|clue| incident.onset.contains(clue.period.start));
    let is_silent_server = origin.cause().is_none() && failed != incident.harm.victim;
    let went_down = is_silent_server && incident.onset.contains(seconds(change.time));
    let is_named = is_file && error(incident, origin).is_some_and(|error| error.text.contains(&change.subject));
    observed([
        (Tie::OwnService, !own.is_empty() && !is_impossible),
        (Tie::AtOnset, was_applied || went_down),
        (Tie::NamedByError, is_named),
    ])
}

/// Returns the paths in a text, cut to the directories that identify a volume or an application.
fn places(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let paths = text.split(|c: char| c.is_whitespace() || "'\"(),:=".contains(c));
    let paths = paths.filter(|it| it.starts_with('/') && !it.contains("bin/") && !it.starts_with("/dev/"));
    let place = |path| {
        Vec::from_iter(
            str::split(path, '/')
                .skip(1)
                .take(2 + usize::from(str::starts_with(path, "/var/"))),
        )
    };
    paths.map(place).filter(|it| it.len() >= 2)
}

/// Returns the line with which an action was finished or undone as the harm ended.
fn ending<'a>(incident: &'a Incident<'a>, action: &Clue<'_>) -> Option<&'a Line> {
    let program = |line: &Line| events::program(events::command(&line.message.text)).to_owned();
    let is_counterpart = |it: &&Clue<'_>| match action.line.kind {
        EventKind::Command => it.line.kind == EventKind::Command && program(it.line) == program(action.line),
        EventKind::Reload => it.line.kind == EventKind::Reload,
        _ => true,
    };
    let own =
        (incident.clues.iter()).filter(|it| std::ptr::eq(it.log, action.log) && it.line.subject == action.line.subject);
    let late = own.filter(|it| it.period.end > action.period.start && incident.is_at_recovery(it.period.end));
    late.filter(is_counterpart)
        .min_by_key(|it| (it.line.kind, it.count))
        .map(|it| it.last_line)
}

/// Returns whether an action and an error name the same directory, table or port, or find the same disk full.
fn shares_object(incident: &Incident<'_>, action: &Clue<'_>, is_deliberate: bool, error: &ErrorMessage) -> bool {
    let message = &action.line.message;
    let text = events::command(&message.text);
    // Short and plain words are in any line.
    let is_identifier = |word: &&str| word.len() >= 4 && word.contains(|c: char| c == '_' || c.is_ascii_digit());
    let shares_place = places(text).any(|place| places(&error.text).any(|other| other == place));
    let mut identifiers = words(text).filter(is_identifier);
    let shares_word = is_deliberate && identifiers.any(|word| words(&error.text).any(|other| other == word));
    let are_both_full = error.class == ErrorClass::NoSpace && message.class == error.class;
    shares_place || shares_word || are_both_full && action.period.start <= incident.harm.period.start
}

/// Measures a line's ties, if it is a command, reload, deployment or job that could have affected the origin.
fn action<'a>(incident: &'a Incident<'a>, origin: Origin<'a>, clue: &'a Clue<'a>) -> Option<TiedTrigger<'a>> {
    let Line { kind, subject, .. } = *clue.line;
    let text = events::command(&clue.line.message.text);
    let failed = origin.party(incident);
    let actor = &incident.history.parties[subject];
    let has_cause = origin.cause().is_some();
    let is_local = origin.cause().is_none_or(|cause| cause.remote_peer().is_none());
    let is_on_path = incident.depths.contains_key(&subject);
    let is_server = !actor.endpoints.is_empty();

    let is_job = !is_on_path && !is_server && clue.count <= MAX_JOB_LINES && !clue.is_failed_call();
    let is_deployer = DEPLOYING_WORDS.iter().any(|word| actor.entity.name.contains(word));
    let is_deployment = kind == EventKind::Deployment || is_job && is_deployer;
    let is_login = text.to_lowercase().contains("session") || actor.entity.name.starts_with("systemd");
    let only_reads = kind == EventKind::Command && words(text).any(|word| READING_WORDS.contains(&word));
    let reloads_path = kind == EventKind::Reload && is_on_path && is_local;
    let deploys_path = is_deployment && is_local && (subject == failed || !is_server);
    let is_action = reloads_path || deploys_path || kind == EventKind::Command || is_job && !is_login;
    if only_reads || !is_action {
        return None;
    }

    let is_deliberate = is_deployment || matches!(kind, EventKind::Command | EventKind::Reload);
    let names_service = words(text).any(|word| incident.history.parties[failed].resembles(word));
    let is_shared = error(incident, origin).is_some_and(|error| shares_object(incident, clue, is_deliberate, error));
    let ending = ending(incident, clue);
    let ties = observed([
        (Tie::AtOnset, incident.onset.contains(clue.period.start)),
        (Tie::Deploys, deploys_path && has_cause),
        (Tie::OwnService, reloads_path && subject == failed && has_cause),
        (
            Tie::NamesService,
            names_service && (is_deliberate || kind == EventKind::Stop),
        ),
        (Tie::SharesObject, is_shared),
        // A job that merely runs meanwhile can only compete for resources.
        (
            Tie::EndsWithHarm,
            ending.is_some() && (is_deliberate || origin.is_contention()),
        ),
    ]);
    Some(TiedTrigger {
        trigger: Trigger::Action(clue, ending),
        ties,
    })
}
