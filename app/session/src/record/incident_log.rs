//! Merges the incidents that panes report into one entry for each outage, and decides when each begins and ends.
//!
//! An engine's IDs last only as long as the engine. An upgrade, the root view and a second pane on the same cluster all
//! bring another ID for the same outage. The log recognises it by its keys, and is saved for the next server.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Severity, Timestamp};
use qd_mux::{PaneId, PaneSpec};
use qd_pane::incident::Incident;
use serde::{Deserialize, Serialize};

/// The time that a new engine gets to find an outage again. It spans the onset of the slower rules.
const REDISCOVERY_TIME: Duration = Duration::from_secs(60);
/// Ended entries are kept so that an outage that is found again, or returns, does not ring again.
const MAX_ENDED: usize = 64;
/// The most IDs, keys and services of one entry. A crash loop can bring a new key with each pid.
const MAX_ALIASES: usize = 128;

/// The incidents of one pane.
pub(crate) type PaneIncidents = (PaneId, Arc<[Incident]>);

/// How an entry ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    /// Its engine saw the harm end.
    Recovered,
    /// No pane reports it any longer.
    Unknown,
}

/// A change of an entry that users and hooks are notified of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transition {
    Began,
    /// It had ended, and is back.
    Resumed,
    Ended(Outcome),
}

/// One outage. Its texts are those of the last report, and are not redacted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The ID under which it was announced.
    pub(super) id: String,
    /// The IDs that engines have given it, the last reported one at the end.
    pub(super) engine_ids: Vec<String>,
    keys: Vec<String>,
    /// The panes that reported it last.
    pub(super) panes: Vec<PaneId>,
    pub(super) severity: Severity,
    pub(super) summary: String,
    pub(super) rule: String,
    pub(super) subject: String,
    /// The harmed service's name, and the pane that leads its tab.
    pub(super) service: Option<(String, PaneSpec)>,
    /// The services that it named before its cause was refined, oldest first. Their tabs still show it.
    pub(super) earlier_services: Vec<(String, PaneSpec)>,
    pub(super) since: Timestamp,
    pub(super) end: Option<(Outcome, Timestamp)>,
    /// Since when no pane has reported it. A new server starts that wait anew.
    #[serde(skip)]
    unreported_since: Option<(Instant, Timestamp)>,
    /// When another engine last took it up.
    #[serde(skip)]
    rediscovered_at: Option<Instant>,
    /// Whether a finding describes it at present.
    #[serde(skip)]
    has_finding: bool,
}

fn add_alias(aliases: &mut Vec<String>, alias: &str) {
    aliases.retain(|known| known != alias);
    aliases.push(alias.to_owned());
    aliases.drain(..aliases.len().saturating_sub(MAX_ALIASES));
}

impl Entry {
    /// Returns whether an incident with an unknown ID is this outage. `list` has all incidents of its engine.
    fn is_continued_by(&self, incident: &Incident, list: &[Incident], now: Instant) -> bool {
        // An engine that lists both has decided that they differ. One that is new to the outage has not seen its
        // start, and may list a cause and its victim apart.
        let is_rediscovering = self.rediscovered_at.is_some_and(|at| now < at + REDISCOVERY_TIME);
        let is_listed_apart = !is_rediscovering && list.iter().any(|other| self.engine_ids.contains(&other.id));
        let may_continue = match self.end {
            None => true,
            Some((Outcome::Unknown, at)) => incident.began_earlier || incident.since <= at,
            Some((Outcome::Recovered, _)) => false,
        };
        may_continue && !is_listed_apart && incident.keys.iter().any(|key| self.keys.contains(key))
    }

    fn describe_as(&mut self, incident: &Incident) {
        add_alias(&mut self.engine_ids, &incident.id);
        incident.keys.iter().for_each(|key| add_alias(&mut self.keys, key));
        // An incident has no finding while it waits for its recovery to last.
        if incident.summary.is_empty() {
            return;
        }
        self.severity = self.severity.max(incident.severity);
        self.summary.clone_from(&incident.summary);
        self.rule.clone_from(&incident.rule);
        self.subject.clone_from(&incident.subject);
        let service = incident.service.as_ref();
        let service = service.map(|service| (service.name.clone(), service.tab_spec()));
        if let Some(earlier) = std::mem::replace(&mut self.service, service)
            && self.service.as_ref() != Some(&earlier)
            && !self.earlier_services.contains(&earlier)
            && self.earlier_services.len() < MAX_ALIASES
        {
            self.earlier_services.push(earlier);
        }
    }

    /// Applies the panes' reports of this outage.
    fn update(&mut self, lists: &[PaneIncidents], now: (Instant, Timestamp)) -> Option<Transition> {
        let all = lists
            .iter()
            .flat_map(|(pane, list)| list.iter().map(move |incident| (*pane, incident)));
        let own = all.filter(|(_, incident)| self.engine_ids.contains(&incident.id));
        let (open, ended): (Vec<_>, Vec<_>) = own.partition(|(_, incident)| incident.ended.is_none());
        self.has_finding = open.iter().any(|(_, incident)| !incident.summary.is_empty());
        // Of several reports, the one of the same service keeps `go-to-incident` going to the same tab.
        let known_name = self.service.as_ref().map(|(name, _)| name);
        let same_service = open
            .iter()
            .find(|(_, incident)| incident.service.as_ref().map(|service| &service.name) == known_name);
        if let Some((_, incident)) = same_service.or(open.first()) {
            self.describe_as(incident);
            self.panes = open.iter().map(|(pane, _)| *pane).collect();
            self.unreported_since = None;
            return self.end.take().map(|_| Transition::Resumed);
        }
        if self.end.is_some() {
            return None;
        }
        let (outcome, at) = match ended.iter().filter_map(|(_, incident)| incident.ended).max() {
            Some(at) => (Outcome::Recovered, at),
            None => {
                let (since, last_reported) = *self.unreported_since.get_or_insert(now);
                (now.0 >= since + REDISCOVERY_TIME).then_some((Outcome::Unknown, last_reported))?
            }
        };
        (self.end, self.unreported_since) = (Some((outcome, at)), None);
        Some(Transition::Ended(outcome))
    }
}

/// The session's open and recently ended outages, in the order of their announcements.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct IncidentLog {
    entries: Vec<Entry>,
}

impl IncidentLog {
    /// Returns the outages that have not ended, the newest first.
    pub(super) fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().rev().filter(|entry| entry.end.is_none())
    }

    /// Like [`IncidentLog::open`], without those that have turned out to be an effect of another.
    pub(super) fn distinct(&self) -> impl Iterator<Item = &Entry> {
        self.open().filter(|entry| {
            let explains = |other: &Entry| other.has_finding && other.keys.iter().any(|key| entry.keys.contains(key));
            entry.has_finding || !self.open().any(explains)
        })
    }

    /// Returns when an unreported outage is given up.
    pub(super) fn due(&self) -> Option<Instant> {
        let starts = self.entries.iter().filter_map(|entry| entry.unreported_since);
        starts.map(|(since, _)| since + REDISCOVERY_TIME).min()
    }

    /// Takes the current lists of all panes. Returns the entries that began, resumed or ended.
    pub(super) fn update(&mut self, lists: &[PaneIncidents], now: (Instant, Timestamp)) -> Vec<(Transition, Entry)> {
        let known_count = self.entries.len();
        for (_, list) in lists {
            list.iter().for_each(|incident| self.identify(incident, list, now.0));
        }
        let mut changes = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            let transition = entry.update(lists, now);
            let transition = transition.or((index >= known_count).then_some(Transition::Began));
            changes.extend(transition.map(|transition| (transition, entry.clone())));
        }
        let ended_count = self.entries.len() - self.open().count();
        let oldest = self.entries.extract_if(.., |entry| entry.end.is_some());
        oldest.take(ended_count.saturating_sub(MAX_ENDED)).for_each(drop);
        changes
    }

    /// Links an incident with an unknown ID to the entry that it continues, or adds an entry if it is a new outage.
    fn identify(&mut self, incident: &Incident, list: &[Incident], now: Instant) {
        if self.entries.iter().any(|entry| entry.engine_ids.contains(&incident.id)) {
            return;
        }
        let mut newest_first = self.entries.iter_mut().rev();
        if let Some(entry) = newest_first.find(|entry| entry.is_continued_by(incident, list, now)) {
            entry.rediscovered_at = Some(now);
            add_alias(&mut entry.engine_ids, &incident.id);
        } else if incident.is_outage && incident.ended.is_none() {
            let mut entry = Entry {
                id: incident.id.clone(),
                since: incident.since,
                ..Entry::default()
            };
            entry.describe_as(incident);
            self.entries.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_kit::service::ServiceRef;
    use qd_pane::incident::HarmedService;

    use super::*;

    const RECOVERED: Transition = Transition::Ended(Outcome::Recovered);
    const UNKNOWN: Transition = Transition::Ended(Outcome::Unknown);

    fn outage(id: &str, keys: &str) -> Incident {
        Incident {
            id: id.to_owned(),
            keys: keys.split(' ').map(str::to_owned).collect(),
            summary: format!("{keys} fails"),
            is_outage: true,
            ..Incident::default()
        }
    }

    fn ended(mut incident: Incident) -> Incident {
        incident.ended = Some(Timestamp(1));
        incident
    }

    struct Fixture {
        log: IncidentLog,
        start: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            Self {
                log: IncidentLog::default(),
                start: Instant::now(),
            }
        }

        /// Reports a list for each pane, and checks the transitions with the IDs of their entries.
        #[track_caller]
        fn check(&mut self, second: u64, lists: &[&[Incident]], expected: &[(Transition, &str)]) {
            let lists = Vec::from_iter((1..).map(PaneId).zip(lists.iter().map(|list| Arc::from(*list))));
            let elapsed = Duration::from_secs(second);
            let changes = self
                .log
                .update(&lists, (self.start + elapsed, Timestamp(0).after(elapsed)));
            let found = Vec::from_iter(changes.iter().map(|(change, entry)| (*change, entry.id.as_str())));
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_refined_cause_and_a_second_pane_begin_no_second_outage() {
        let mut fixture = Fixture::new();
        let (first, refined, elsewhere) = (outage("a", "shop"), outage("a", "shop redis"), outage("b", "redis"));
        fixture.check(0, &[&[first]], &[(Transition::Began, "a")]);
        fixture.check(1, &[std::slice::from_ref(&refined)], &[]);
        fixture.check(2, &[&[ended(refined)], std::slice::from_ref(&elsewhere)], &[]);
        assert_eq!(fixture.log.open().next().unwrap().panes, [PaneId(2)]);
        fixture.check(3, &[&[], &[ended(elsewhere)]], &[(RECOVERED, "a")]);
        assert_eq!(fixture.log.open().count(), 0);
    }

    #[test]
    fn the_next_server_continues_an_outage_under_its_first_id() {
        let mut fixture = Fixture::new();
        fixture.check(0, &[&[outage("a", "shop")]], &[(Transition::Began, "a")]);
        fixture.log = serde_json::from_str(&serde_json::to_string(&fixture.log).unwrap()).unwrap();
        fixture.check(1, &[&[]], &[]);
        assert_eq!(fixture.log.open().count(), 1);
        let found = [outage("b", "shop"), outage("c", "mail")];
        fixture.check(9, &[&found], &[(Transition::Began, "c")]);
        assert_eq!(fixture.log.due(), None);
        fixture.check(20, &[&found.map(ended)], &[(RECOVERED, "a"), (RECOVERED, "c")]);
    }

    #[test]
    fn a_refined_outage_remembers_the_services_that_it_has_named() {
        let mut entry = Entry::default();
        for name in ["shop", "shop", "redis", "shop", "nginx"] {
            let mut incident = outage("a", name);
            incident.service = Some(HarmedService::new(name, ServiceRef::Local(name.to_owned())));
            entry.describe_as(&incident);
        }
        let services = entry.service.iter().chain(&entry.earlier_services);
        assert_eq!(
            Vec::from_iter(services.map(|(name, _)| name)),
            ["nginx", "shop", "redis"]
        );
    }

    #[test]
    fn an_outage_that_becomes_an_effect_is_not_counted() {
        let (mut fixture, mut nginx) = (Fixture::new(), outage("b", "nginx"));
        let began = [(Transition::Began, "a"), (Transition::Began, "b")];
        fixture.check(0, &[&[outage("a", "shop"), nginx.clone()]], &began);
        assert_eq!(fixture.log.distinct().count(), 2);
        nginx.summary.clear();
        fixture.check(5, &[&[outage("a", "shop nginx"), nginx]], &[]);
        assert_eq!(Vec::from_iter(fixture.log.distinct().map(|entry| &entry.id)), ["a"]);
    }

    #[test]
    fn a_new_engine_that_splits_an_outage_begins_none() {
        let mut fixture = Fixture::new();
        fixture.check(0, &[&[outage("a", "shop nginx mail")]], &[(Transition::Began, "a")]);
        let (shop, nginx) = (outage("b", "shop"), outage("c", "nginx"));
        fixture.check(5, &[std::slice::from_ref(&shop)], &[]);
        fixture.check(6, &[&[shop.clone(), nginx.clone()]], &[]);
        let later = [shop, nginx, outage("d", "mail")];
        fixture.check(100, &[&later], &[(Transition::Began, "d")]);
    }

    #[test]
    fn an_outage_that_is_no_longer_reported_has_not_recovered() {
        let mut fixture = Fixture::new();
        fixture.check(0, &[&[outage("a", "shop")]], &[(Transition::Began, "a")]);
        fixture.check(1, &[], &[]);
        assert_eq!(fixture.log.due(), Some(fixture.start + Duration::from_secs(61)));
        fixture.check(61, &[], &[(UNKNOWN, "a")]);
        assert_eq!(fixture.log.due(), None);

        let mut found_again = outage("b", "shop");
        (found_again.since, found_again.began_earlier) = (Timestamp(i64::MAX), true);
        fixture.check(
            100,
            &[std::slice::from_ref(&found_again)],
            &[(Transition::Resumed, "a")],
        );
        fixture.check(101, &[], &[]);
        fixture.check(161, &[], &[(UNKNOWN, "a")]);
        let mut later = outage("c", "shop");
        later.since = found_again.since;
        fixture.check(200, &[&[later]], &[(Transition::Began, "c")]);
    }

    #[test]
    fn a_relapse_resumes_and_a_later_failure_begins() {
        let (mut fixture, first) = (Fixture::new(), [outage("a", "shop")]);
        let over = ended(first[0].clone());
        fixture.check(0, &[&first], &[(Transition::Began, "a")]);
        fixture.check(10, &[std::slice::from_ref(&over)], &[(RECOVERED, "a")]);
        fixture.check(20, &[&first], &[(Transition::Resumed, "a")]);
        fixture.check(50, &[std::slice::from_ref(&over)], &[(RECOVERED, "a")]);
        fixture.check(200, &[&[over, outage("b", "shop")]], &[(Transition::Began, "b")]);
    }

    #[test]
    fn a_warning_is_announced_when_something_fails() {
        let (mut fixture, mut warning) = (Fixture::new(), outage("a", "disk"));
        warning.is_outage = false;
        fixture.check(0, &[std::slice::from_ref(&warning)], &[]);
        fixture.check(1, &[&[outage("a", "disk shop")]], &[(Transition::Began, "a")]);
        fixture.check(2, &[&[warning]], &[]);
        assert_eq!(fixture.log.open().count(), 1);
    }
}
