//! Ansible's order of hosts, and the subscripts that depend on it: `web[0]`, `web[-1]`, `web[0:2]` and `web[1:]`.

use std::collections::{HashSet, VecDeque};

use super::{ALL, Inventory, Result, SelectionError, matches};

const UNGROUPED: &str = "ungrouped";

impl Inventory {
    /// Returns the groups other than `all`, in the order of their definitions.
    fn ordered_groups(&self) -> Vec<&str> {
        let defined = self.groups.keys().map(String::as_str);
        let mut names = Vec::from_iter(defined.filter(|name| ![ALL, UNGROUPED].contains(name)));
        names.sort_by_key(|name| self.groups[*name].position);
        names.insert(0, UNGROUPED);
        names
    }

    /// Returns a group's own hosts, and then those of its descendants, breadth first.
    fn members(&self, group: &str) -> Vec<String> {
        let (mut open, mut visited, mut hosts) = (VecDeque::from([group]), HashSet::new(), Vec::new());
        while let Some(name) = open.pop_front() {
            if !visited.insert(name) {
                continue;
            }
            let group = self.groups.get(name);
            let own = group.into_iter().flat_map(|group| &group.hosts);
            if name == UNGROUPED {
                hosts.extend(
                    own.chain(&self.names)
                        .filter(|host| self.groups_of(host).contains(UNGROUPED)),
                );
            } else {
                hosts.extend(own);
            }
            open.extend((name == ALL).then_some(UNGROUPED));
            open.extend(group.into_iter().flat_map(|group| &group.children).map(String::as_str));
            if name == ALL {
                let is_top = |name: &&str| self.groups.get(*name).is_some_and(|group| group.parents.is_empty());
                open.extend(self.ordered_groups().into_iter().filter(is_top));
            }
        }
        let mut seen = HashSet::new();
        hosts.into_iter().filter(|host| seen.insert(*host)).cloned().collect()
    }

    /// Returns the hosts of the matching groups, and then the matching hosts. Duplicates stay, since Ansible counts them.
    pub(super) fn find_in_order(&self, pattern: &str, is_match: impl Fn(&str) -> bool) -> Result<Vec<String>> {
        let groups = Vec::from_iter(self.ordered_groups().into_iter().filter(|group| is_match(group)));
        let mut found = Vec::from_iter(groups.iter().flat_map(|group| self.members(group)));
        found.extend(self.names.iter().filter(|name| is_match(name)).cloned());
        if is_match(ALL) {
            if HashSet::<&String>::from_iter(&found).len() < self.names.len() {
                let reason = "it also matches the group `all`; write more of the name";
                return Err(SelectionError::Ambiguous(pattern.to_owned(), reason));
            }
            found.splice(..0, self.members(ALL));
        }
        if found.is_empty() && groups.is_empty() {
            return Err(SelectionError::Unknown(pattern.to_owned()));
        }
        Ok(found)
    }

    /// Returns `None` unless the brackets follow a group or a wildcard. Elsewhere, they are a range of names.
    pub(super) fn find_subscript(&self, term: &str) -> Result<Option<Vec<String>>> {
        let parts = term.strip_suffix(']').and_then(|rest| rest.rsplit_once('['));
        let Some((name, subscript)) = parts.filter(|(_, subscript)| !subscript.contains(',')) else {
            return Ok(None);
        };
        let hosts = if self.has_group(name) {
            self.members(name)
        } else if qd_ssh::is_pattern(name) {
            self.find_in_order(name, |other| matches(name, other))?
        } else {
            return Ok(None);
        };
        // `web[1-3]` and `web[01:03]` are usually meant as names, but Ansible reads them as positions.
        let number = |text: &str| {
            let reason = "write positions in the group as [0], [-1] or [0:2], and a range of names as {1..3}";
            let parsed = text.parse::<usize>().ok().filter(|number| number.to_string() == text);
            parsed.ok_or_else(|| SelectionError::Unsupported(term.to_owned(), reason))
        };
        let invalid = |reason| SelectionError::Invalid(term.to_owned(), reason);
        if let Some((first, last)) = subscript.split_once(':') {
            let (first, last) = (number(first)?, if last.is_empty() { usize::MAX } else { number(last)? });
            if last < first {
                return Err(invalid("the range is reversed".to_owned()));
            }
            return Ok(Some(
                hosts.into_iter().take(last.saturating_add(1)).skip(first).collect(),
            ));
        }
        let index = match subscript.strip_prefix('-') {
            Some(distance) => hosts.len().checked_sub(number(distance)?),
            None => Some(number(subscript)?),
        };
        match index.and_then(|index| hosts.get(index)) {
            Some(host) => Ok(Some(vec![host.clone()])),
            None => Err(invalid(format!(
                "positions start at 0, and the size of `{name}` is {}",
                hosts.len()
            ))),
        }
    }
}
