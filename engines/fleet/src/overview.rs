//! Folds equal findings across hosts, and orders hosts so that the culprits come first.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use qd_core::{Severity, Timestamp};
use qd_fleet_collector::protocol::Finding;
use qd_ssh::ranges;

use crate::{HostState, Phase, state::UNREACHABLE};

/// A finding is common if more than half of the hosts have it, and at least this many.
const MIN_COMMON: usize = 3;

/// A finding that one or more hosts have.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Problem {
    /// The rule's name.
    pub rule: String,
    /// The subject, without the IDs that differ between hosts.
    pub subject: String,
    /// The highest severity.
    pub severity: Severity,
    /// The summary, with a range for each figure that differs: `/var is 97-99 % full`.
    pub summary: String,
    /// The earliest start.
    pub since: Option<Timestamp>,
    /// The index of each host, with its own finding.
    pub members: Vec<(usize, Finding)>,
    /// The number of different hosts.
    pub host_count: usize,
    /// Their folded names.
    pub hosts: String,
}

/// A host's place in the list.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct HostRow {
    /// The index of the host.
    pub host: usize,
    /// Its worst finding. One that most hosts share comes after its own problems.
    pub finding: Option<Finding>,
    /// The number of its other warnings and errors.
    pub others: usize,
}

/// The state of a fleet.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct Overview {
    /// The hosts, in the order in which they were named.
    pub hosts: Vec<Arc<HostState>>,
    /// The hosts, with those first that stand out most.
    pub rows: Vec<HostRow>,
    /// The folded findings, worst first.
    pub problems: Vec<Problem>,
}

/// Removes what identifies a process or container on one host: `nginx[812]`, and long hexadecimal IDs.
pub(crate) fn without_ids(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for part in text.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
        let word = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_number = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
        if is_number && part.ends_with(']') && plain.ends_with('[') {
            plain.pop();
        } else if word.len() >= 12 && !is_number && word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            plain.extend(["*", &part[word.len()..]]);
        } else {
            plain.push_str(part);
        }
    }
    plain
}

fn summarise(members: &[(usize, Finding)]) -> String {
    let first = &members[0].1;
    if members.iter().all(|(_, finding)| finding.summary == first.summary) {
        return first.summary.clone();
    }
    let texts = Vec::from_iter(members.iter().map(|(_, finding)| without_ids(&finding.summary)));
    let words = Vec::from_iter(texts.iter().map(|text| Vec::from_iter(text.split(' '))));
    let merge = |index: usize| {
        let column = || words.iter().map(|all| all[index]);
        if column().all(|word| word == words[0][index]) {
            return Some(words[0][index].to_owned());
        }
        let mut numbers = column()
            .map(|word| Some((word.parse::<f64>().ok()?, word)))
            .collect::<Option<Vec<_>>>()?;
        numbers.sort_by(|a, b| a.0.total_cmp(&b.0));
        Some(format!("{}-{}", numbers.first()?.1, numbers.last()?.1))
    };
    let is_alike = words.iter().all(|all| all.len() == words[0].len());
    let merged = is_alike.then(|| (0..words[0].len()).map(merge).collect::<Option<Vec<_>>>());
    let general = || format!("{}: {}", first.rule.replace('-', " "), without_ids(&first.subject));
    merged.flatten().map_or_else(general, |all| all.join(" "))
}

impl Overview {
    /// Folds and orders the states of hosts.
    pub fn new(hosts: Vec<Arc<HostState>>) -> Self {
        let mut groups = HashMap::<_, Vec<_>>::new();
        for (index, host) in hosts.iter().enumerate() {
            for finding in host.findings().iter() {
                let key = (finding.rule.clone(), without_ids(&finding.subject));
                groups.entry(key).or_default().push((index, finding.clone()));
            }
        }
        let problem = |((rule, subject), members): ((String, String), Vec<(usize, Finding)>)| Problem {
            severity: members
                .iter()
                .map(|(_, finding)| finding.severity)
                .max()
                .unwrap_or_default(),
            summary: summarise(&members),
            since: members.iter().filter_map(|(_, finding)| finding.since).min(),
            host_count: members.chunk_by(|a, b| a.0 == b.0).count(),
            hosts: ranges::fold(members.iter().map(|(index, _)| hosts[*index].target.name.as_str())),
            rule,
            subject,
            members,
        };
        let mut problems = Vec::from_iter(groups.into_iter().map(problem));
        problems.sort_by(|a, b| {
            let key = |it: &Problem| (Reverse(it.severity), Reverse(it.host_count));
            key(a)
                .cmp(&key(b))
                .then_with(|| (&a.rule, &a.subject).cmp(&(&b.rule, &b.subject)))
        });
        let rows = rank(&hosts, &problems);
        Self { hosts, rows, problems }
    }

    /// Returns the number of hosts in a phase.
    pub fn count(&self, phase: Phase) -> usize {
        self.hosts.iter().filter(|host| host.phase == phase).count()
    }
}

fn rank(hosts: &[Arc<HostState>], problems: &[Problem]) -> Vec<HostRow> {
    let responding = hosts.iter().filter(|host| host.phase.is_connected()).count();
    let (mut best, mut counts) = (vec![None; hosts.len()], vec![0_usize; hosts.len()]);
    for problem in problems {
        let is_down = problem.rule == UNREACHABLE;
        let is_common = problem.host_count >= MIN_COMMON && problem.host_count * 2 > responding;
        for (index, finding) in problem
            .members
            .iter()
            .filter(|(_, finding)| finding.severity >= Severity::Warn)
        {
            // A few hosts that are down stand out. Many of them would push the others off the screen.
            let is_background = if is_down {
                problem.host_count > MIN_COMMON
            } else {
                is_common
            };
            let key = (
                is_background,
                !is_down && is_background,
                Reverse(finding.severity),
                problem.host_count,
            );
            if best[*index].as_ref().is_none_or(|(known, _)| key < *known) {
                best[*index] = Some((key, finding));
            }
            counts[*index] += 1;
        }
    }
    let mut order = Vec::from_iter(0..hosts.len());
    order.sort_by_key(|index| {
        let (key, is_seen) = (
            best[*index].map(|(key, _)| key),
            matches!(hosts[*index].phase, Phase::Up | Phase::Checking),
        );
        // A host that cannot be seen comes before those that have only what all have.
        let class = match key {
            Some((_, false, ..)) => 0,
            _ if !is_seen => 1,
            Some(_) => 2,
            None => 3,
        };
        (class, key)
    });
    let row = |host: usize| HostRow {
        host,
        finding: best[host].map(|(_, finding)| finding.clone()),
        others: counts[host].saturating_sub(1),
    };
    order.into_iter().map(row).collect()
}

/// Groups the hosts that have the same note. Returns their folded names with each note, the most frequent first.
pub fn fold_notes<'a>(notes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<(String, &'a str)> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for (host, note) in notes {
        hosts.entry(note).or_default().push(host);
    }
    let mut all = Vec::from_iter(hosts);
    all.sort_by_key(|(_, hosts)| Reverse(hosts.len()));
    all.into_iter()
        .map(|(note, hosts)| (ranges::fold(hosts), note))
        .collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Target, state::finding};

    pub(crate) fn target(name: &str, group: &str) -> Arc<Target> {
        Arc::new(Target {
            name: name.to_owned(),
            destination: Err(String::new()),
            group: group.to_owned(),
        })
    }

    fn fleet(change: impl Fn(usize, &mut HostState)) -> Overview {
        let host = |number| {
            let mut state = HostState::new(target(&format!("web{number}"), "web"));
            state.phase = Phase::Up;
            change(number, &mut state);
            Arc::new(state)
        };
        Overview::new((1..=9).map(host).collect())
    }

    #[test]
    fn equal_findings_fold_whatever_their_figures_and_pids() {
        let overview = fleet(|number, state| {
            let mut add =
                |rule, subject: &str, text| state.status.findings.push(finding(rule, subject, Severity::Warn, text));
            match number {
                2 | 7 | 9 => add("disk-full", "/var", format!("/var is {} % full", 91 + number)),
                3 => add("disk-full", "/srv", "/srv is 99 % full".to_owned()),
                4 | 5 => add(
                    "fd-limit",
                    &format!("api[{number}0]"),
                    format!("api[{number}0] is at its limit"),
                ),
                _ => {}
            }
        });
        let lines = Vec::from_iter(
            overview
                .problems
                .iter()
                .map(|it| format!("{} on {}: {}", it.summary, it.host_count, it.hosts)),
        );
        let expected = [
            "/var is 93-100 % full on 3: web[2,7,9]",
            "api is at its limit on 2: web[4-5]",
            "/srv is 99 % full on 1: web3",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn ids_go_and_ports_stay() {
        assert_eq!(
            without_ids("a[12] in /docker/3c76230ed559.scope"),
            "a in /docker/*.scope"
        );
        assert_eq!(without_ids("[::1]:5432 /srv/é1"), "[::1]:5432 /srv/é1");
    }

    #[test]
    fn what_all_hosts_have_hides_no_culprit() {
        let overview = fleet(|number, state| {
            state
                .status
                .findings
                .push(finding("oom-kill", "cron", Severity::Error, "common".to_owned()));
            match number {
                8 => state
                    .status
                    .findings
                    .push(finding("disk-full", "/", Severity::Warn, "own".to_owned())),
                9 => *state = state.clone().down("Connection refused".to_owned()),
                7 => *state = HostState::new(Arc::clone(&state.target)),
                _ => {}
            }
        });
        let row = |row: &HostRow| {
            (
                row.host + 1,
                row.finding.as_ref().map(|it| it.summary.clone()).unwrap_or_default(),
                row.others,
            )
        };
        let first = Vec::from_iter(overview.rows.iter().take(4).map(row));
        let expected = [
            (9, "Connection refused", 0),
            (8, "own", 1),
            (7, "", 0),
            (1, "common", 0),
        ];
        assert_eq!(
            first,
            expected.map(|(host, text, others)| (host, text.to_owned(), others))
        );
    }
}
