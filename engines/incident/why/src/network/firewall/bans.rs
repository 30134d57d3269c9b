//! Evaluates the rules for one known client, with the members of the ipsets that they use.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Firewall, Flow, abridged, evidence,
    rules::{Action, Field, Match, Rule},
};
use crate::network::system::run_tool;

/// Each set needs a run of `ipset`. A cluster's policies may have hundreds.
const MAX_SETS: usize = 16;
/// The types of the sets whose members are addresses or ranges alone.
const ADDRESS_SET_TYPES: [&str; 3] = ["hash:ip", "hash:net", "bitmap:ip"];

/// A rule or route that stops one client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Block {
    /// Whether it singles the client out. Otherwise the client is only not among those that are admitted.
    pub(crate) is_ban: bool,
    /// A clause such as "the firewall rejects".
    pub(crate) action: &'static str,
    /// The rule in a few words.
    pub(crate) rule: String,
    /// The sentence that quotes the rule.
    pub(crate) evidence: Option<String>,
    /// The command that lists it.
    pub(crate) command: String,
    /// Whether its counter shows that nothing has met it.
    pub(crate) is_unused: bool,
}

/// Parses the output of `ipset save NAME`. It returns `None` for a set whose members are more than addresses.
pub(super) fn parse_ipset(output: &str) -> Option<Arc<[String]>> {
    let header = output.lines().next()?;
    let is_plain = ADDRESS_SET_TYPES.contains(&header.split(' ').nth(2)?) && !header.contains(" netmask ");
    let members = output
        .lines()
        .filter_map(|line| line.strip_prefix("add ")?.split(' ').nth(1));
    (is_plain && !output.contains(" nomatch")).then(|| members.map(str::to_owned).collect())
}

impl Firewall {
    /// Reads the members of the ipsets that the rules compare sources with. Those rules have loaded the kernel's module.
    pub(in crate::network) fn with_ipsets(self) -> Self {
        self.with_members(|name| parse_ipset(&run_tool("ipset", &["save", name])?))
    }

    pub(super) fn with_members(mut self, read: impl Fn(&str) -> Option<Arc<[String]>>) -> Self {
        let mut sets = BTreeMap::new();
        let rules = self
            .tables
            .iter_mut()
            .flat_map(|table| table.chains.values_mut().flatten());
        for test in rules.flat_map(|rule| &mut rule.matches) {
            let Match::SourceList {
                set: Some(name),
                is_negated,
            } = test.clone()
            else {
                continue;
            };
            if sets.len() < MAX_SETS && !name.starts_with('-') {
                sets.entry(name.clone()).or_insert_with(|| read(&name));
            }
            if let Some(values) = sets.get(&name).cloned().flatten() {
                *test = Match::Values {
                    fields: vec![Field::Source],
                    values,
                    is_negated,
                };
            }
        }
        self
    }

    /// Returns the rule that certainly stops a flow from a known address.
    pub(in crate::network) fn block(&self, flow: &Flow) -> Option<Block> {
        let rule = self
            .trace(flow.packet())
            .blocker
            .filter(|rule| rule.empty_service.is_none())?;
        let stranger = Flow {
            from: None,
            ..flow.clone()
        };
        let is_same = |other: &Rule| std::ptr::eq(other, rule);
        Some(Block {
            is_ban: !self.trace(stranger.packet()).blocker.is_some_and(is_same),
            action: if rule.action == Action::Reject {
                "the firewall rejects"
            } else {
                "the firewall drops"
            },
            rule: abridged(rule),
            evidence: Some(evidence(rule)),
            command: rule.command.clone(),
            is_unused: rule.packets == Some(0),
        })
    }
}
