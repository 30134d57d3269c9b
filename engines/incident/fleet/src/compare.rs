//! Finds how hosts differ from the others of their group.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use qd_ssh::ranges;

use crate::{FactKind, Facts, Target, hosts::ALL};

/// The most differences that are listed.
const MAX_DIFFERENCES: usize = 5000;
/// Programs that listen on a random port get one from here on.
const FIRST_RANDOM_PORT: u16 = 32768;

/// A value that some hosts of a group have, and most do not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The group.
    pub group: String,
    /// What differs.
    pub kind: FactKind,
    /// The package, port or unit.
    pub name: String,
    /// The value on these hosts.
    pub value: String,
    /// The indexes of the hosts.
    pub members: Vec<usize>,
    /// Their folded names.
    pub hosts: String,
    /// The most frequent value in the group.
    pub usual: String,
    /// The number of hosts that have that.
    pub usual_count: usize,
    /// The number of hosts that were compared.
    pub compared: usize,
}

/// The differences within all groups.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// By kind, and then the rarest first.
    pub differences: Vec<Difference>,
    /// The number of further differences.
    pub omitted: usize,
    /// The number of hosts that were compared with another.
    pub compared: usize,
    /// Each host's index with what could not be compared there, although it could on others.
    pub gaps: Vec<(usize, String)>,
    /// The same for what no host of its group can list.
    pub warnings: Vec<(usize, String)>,
}

/// Compares the hosts that have facts. A host without a group is compared with the whole fleet.
pub fn compare(hosts: &[(Arc<Target>, Option<Arc<Facts>>)]) -> Comparison {
    let known = hosts.iter().enumerate();
    let known =
        Vec::from_iter(known.filter_map(|(index, (target, facts))| Some((index, &**target, facts.as_deref()?))));
    let mut comparison = Comparison::default();
    for group in HashSet::<&str>::from_iter(known.iter().map(|(_, target, _)| target.group.as_str())) {
        let peers = known
            .iter()
            .filter(|(_, target, _)| group == ALL || target.group == group);
        let peers = Vec::from_iter(peers.map(|(index, _, facts)| (*index, *facts)));
        let is_member = |index: &usize| hosts[*index].0.group == group;
        if peers.len() > 1 {
            comparison.compared += peers.iter().filter(|(index, _)| is_member(index)).count();
            compare_group(group, &peers, &is_member, &mut comparison);
        } else {
            let reason = "not compared: no other host of its group has answered";
            comparison
                .gaps
                .extend(peers.iter().map(|(index, _)| (*index, reason.to_owned())));
        }
    }
    fn key(it: &Difference) -> impl Ord {
        (it.kind, it.members.len(), &it.group, &it.name, &it.value)
    }
    comparison.differences.sort_by(|a, b| key(a).cmp(&key(b)));
    comparison.omitted = comparison.differences.len().saturating_sub(MAX_DIFFERENCES);
    comparison.differences.truncate(MAX_DIFFERENCES);
    for difference in &mut comparison.differences {
        difference.hosts = ranges::fold(difference.members.iter().map(|index| hosts[*index].0.name.as_str()));
    }
    comparison
}

fn compare_group(
    group: &str,
    peers: &[(usize, &Facts)],
    is_member: &dyn Fn(&usize) -> bool,
    comparison: &mut Comparison,
) {
    // Facts are pooled, so equal ones have one address.
    let (mut holders, mut readers) = (HashMap::new(), BTreeMap::<_, Vec<usize>>::new());
    for (index, facts) in peers {
        facts
            .kinds
            .iter()
            .for_each(|kind| readers.entry(*kind).or_default().push(*index));
        for fact in &facts.list {
            holders
                .entry(Arc::as_ptr(fact))
                .or_insert((fact, Vec::new()))
                .1
                .push(*index);
        }
    }
    for kind in &FactKind::ALL {
        let lacking = peers
            .iter()
            .filter(|(index, facts)| is_member(index) && !facts.kinds.contains(kind));
        let notes = if readers.contains_key(kind) {
            &mut comparison.gaps
        } else {
            &mut comparison.warnings
        };
        notes.extend(lacking.map(|(index, _)| (*index, format!("cannot compare the kind `{}`", kind.as_str()))));
    }
    let mut names = HashMap::<_, Vec<_>>::new();
    for (fact, hosts) in holders
        .into_values()
        .filter(|(fact, hosts)| hosts.len() < readers[&fact.kind].len())
    {
        names
            .entry((fact.kind, fact.name.as_str()))
            .or_default()
            .push((fact.value.as_str(), hosts));
    }
    for ((kind, name), mut values) in names {
        let present = HashSet::<usize>::from_iter(values.iter().flat_map(|(_, hosts)| hosts).copied());
        let absent = Vec::from_iter(readers[&kind].iter().copied().filter(|index| !present.contains(index)));
        values.extend((!absent.is_empty()).then_some((kind.absent(), absent)));
        // In a tie, a unit is expected not to fail, and anything else to be as on the first host.
        values.sort_by_key(|(value, hosts)| (Reverse(hosts.len()), *value == "failed", hosts[0]));
        let ((usual, usual_count), compared) = ((values[0].0, values[0].1.len()), readers[&kind].len());
        let port = name.strip_prefix("tcp ").and_then(|port| port.parse::<u16>().ok());
        let is_random = kind == FactKind::Listener && port >= Some(FIRST_RANDOM_PORT) && present.len() == 1;
        for (value, mut members) in values.into_iter().skip(1).filter(|_| !is_random) {
            members.retain(is_member);
            comparison.differences.extend((!members.is_empty()).then(|| Difference {
                group: group.to_owned(),
                kind,
                name: name.to_owned(),
                value: value.to_owned(),
                members,
                hosts: String::new(),
                usual: usual.to_owned(),
                usual_count,
                compared,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FactPool, overview::tests::target};

    const USUAL: &str =
        "6.1\n=kernel\nnginx 1.22\nzlib 1\n=package\n=\n00000000:0050\n0100007F:1F90\n=listener\n=\n=unit\n";

    #[test]
    fn each_host_is_compared_with_its_own_group() {
        let pool = FactPool::default();
        let host = |name, group, text: String| (target(name, group), Some(Arc::new(Facts::parse(&text, &pool))));
        let changed = USUAL
            .replace("1.22", "1.24")
            .replace("00000000:0050", "0100007F:0050\n00000000:9C41");
        let comparison = compare(&[
            host("web1", "web", USUAL.to_owned()),
            host(
                "web2",
                "web",
                changed.replace("=unit", "api.service loaded failed failed API\n=unit"),
            ),
            host("web3", "web", USUAL.replace("zlib 1\n", "").replace("=unit", "")),
            host("web4", "web", USUAL.replace("=package", "")),
            (target("web5", "web"), None),
            host("db1", "db", USUAL.replace("nginx", "postgres")),
            host("db2", "db", USUAL.replace("nginx", "postgres").replace("6.1", "6.5")),
        ]);
        let line = |it: &Difference| {
            format!(
                "{} {}: {}, {} on {}/{}",
                it.hosts, it.name, it.value, it.usual, it.usual_count, it.compared
            )
        };
        let expected = [
            "web2 api.service: failed, not failed on 2/3",
            "web2 tcp 80: loopback, all addresses on 3/4",
            "db2 kernel: 6.5, 6.1 on 1/2",
            "web2 nginx: 1.24, 1.22 on 2/3",
            "web3 zlib: not installed, 1 on 2/3",
        ];
        assert_eq!(Vec::from_iter(comparison.differences.iter().map(line)), expected);
        let gaps = Vec::from_iter(comparison.gaps.iter().map(|(index, text)| format!("{index} {text}")));
        assert_eq!(
            gaps,
            [
                "2 cannot compare the kind `unit`",
                "3 cannot compare the kind `package`"
            ]
        );
        assert_eq!((comparison.compared, comparison.warnings.len()), (6, 6));
        let alone = compare(&[host("web1", "web", USUAL.to_owned()), (target("web2", "web"), None)]);
        assert!(alone.compared == 0 && alone.gaps[0].1.starts_with("not compared"));
    }
}
