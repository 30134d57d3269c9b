//! Parses the output of `nft list ruleset`. Unlike its JSON, this has the rules in the form in which they are quoted.

use std::{collections::BTreeMap, sync::Arc};

use qd_os::text::shell_quote;

use super::{
    rules::{Action, BaseChain, Field, Match, Rule, Table, priority, words},
    service::EmptyService,
};

/// A larger verdict map is unknown, since each element becomes a rule. kube-proxy has one for each port of a Service.
const MAX_MAP_ELEMENTS: usize = 8192;
/// The start of the names of kube-proxy's maps of the Services that have no endpoints.
const EMPTY_SERVICE_MAPS: &str = "no-endpoint-";

/// A set or map.
struct Set<'a> {
    elements: Arc<[String]>,
    /// The elements as they were listed, with their comments.
    listed: &'a str,
}

/// A table's sets and maps, by name.
type Sets<'a> = BTreeMap<&'a str, Set<'a>>;

/// Returns the text between a block's braces.
fn inside(block: &str) -> &str {
    block
        .strip_prefix('{')
        .and_then(|it| it.strip_suffix('}'))
        .unwrap_or(block)
}

pub(super) fn parse(output: &str) -> Vec<Table> {
    let table = |words: &[&str]| match *words {
        ["table", family, name, body] if body.starts_with('{') => Some(parse_table(family, name, inside(body))),
        _ => None,
    };
    words(output).windows(4).filter_map(table).collect()
}

fn parse_table(family: &str, name: &str, body: &str) -> Table {
    let mut table = Table {
        family: family.to_owned(),
        name: name.to_owned(),
        ..Table::default()
    };
    let mut sets = Sets::new();
    if body
        .lines()
        .any(|it| it.starts_with("\tflags") && it.contains("dormant"))
    {
        return table;
    }
    let items = words(body);
    let blocks = || items.windows(3).filter(|item| item[2].starts_with('{'));
    for block in blocks() {
        if let ["set" | "map", name, body] = *block {
            let mut after_keyword = words(inside(body)).into_iter().skip_while(|word| *word != "elements");
            let listed = after_keyword.nth(2);
            let set = Set {
                elements: listed.map(parse_elements).unwrap_or_default(),
                listed: listed.unwrap_or_default(),
            };
            sets.insert(name, set);
        }
    }
    for block in blocks() {
        if let ["chain", name, body] = *block {
            parse_chain(name, inside(body), &sets, &mut table);
        }
    }
    table
}

fn parse_chain(name: &str, body: &str, sets: &Sets<'_>, table: &mut Table) {
    let command = format!(
        "nft -a list chain {} {} {}",
        shell_quote(&table.family),
        shell_quote(&table.name),
        shell_quote(name)
    );
    let (mut rules, mut lines) = (Vec::new(), body.lines());
    while let Some(line) = lines.next() {
        let mut rule = Rule {
            command: command.clone(),
            ..Rule::default()
        };
        let mut words = words(line);
        if let ["type", kind, "hook", hook, ..] = words[..] {
            let terms = line
                .split("priority ")
                .nth(1)
                .and_then(|it| it.split(';').next())
                .unwrap_or_default();
            let is_drop = line.contains("policy drop");
            rule.action = if is_drop { Action::Drop } else { Action::Accept };
            rule.text = format!("{name} policy {}", if is_drop { "drop" } else { "accept" });
            table.bases.push(BaseChain {
                name: name.to_owned(),
                hook: hook.to_owned(),
                priority: terms
                    .replace("- ", "-")
                    .split(' ')
                    .map(priority)
                    .fold(0, i32::saturating_add),
                is_nat: kind == "nat",
                policy: rule,
            });
            continue;
        }
        if line.ends_with('{') {
            // An anonymous chain is skipped, and the jump to it is unknown.
            let end = format!("{}}}", &line[..line.len() - line.trim_start().len()]);
            lines.find(|it| it.starts_with(&end));
        }
        if let Some(at) = words.windows(5).position(|it| it.starts_with(&["counter", "packets"])) {
            rule.packets = words.drain(at..at + 5).nth(2).and_then(|it| it.parse().ok());
        }
        rule.text = words.join(" ");
        rule.empty_service = EmptyService::from_rule(&words);
        parse_rule(&words, rule, sets, &mut rules);
    }
    table.chains.insert(name.to_owned(), rules);
}

/// Parses a value or a list, without the elements' timeouts, counters and comments. A map's have ` : VERDICT`.
fn parse_elements(list: &str) -> Arc<[String]> {
    let element = |text: &str| {
        let (key, verdict) = text.split_at(text.find(" : ").unwrap_or(text.len()));
        let parts = key
            .split(" . ")
            .filter_map(|it| Some(it.split_whitespace().next()?.trim_matches('"')));
        Vec::from_iter(parts).join(" . ") + verdict.trim_end()
    };
    inside(list).split(',').map(element).collect()
}

/// Parses a selector such as `tcp dport`, and returns the words after it.
fn parse_field<'a>(words: &'a [&'a str]) -> Option<(Field, &'a [&'a str])> {
    Some(match words.strip_prefix(&["meta"]).unwrap_or(words) {
        ["ip" | "ip6", "saddr", rest @ ..] => (Field::Source, rest),
        ["ip" | "ip6", "daddr", rest @ ..] => (Field::Destination, rest),
        ["tcp" | "udp" | "th", "dport", rest @ ..] => (Field::Port, rest),
        ["tcp" | "udp" | "th", "sport", rest @ ..] => (Field::SourcePort, rest),
        ["ip", "protocol", rest @ ..] | ["ip6", "nexthdr", rest @ ..] | ["l4proto", rest @ ..] => {
            (Field::Protocol, rest)
        }
        ["nfproto", rest @ ..] => (Field::Family, rest),
        ["iif" | "iifname", rest @ ..] => (Field::InLink, rest),
        ["oif" | "oifname", rest @ ..] => (Field::OutLink, rest),
        ["ct", "state" | "status", rest @ ..] => (Field::State, rest),
        ["skuid", rest @ ..] => (Field::Uid, rest),
        ["fib", "daddr", "type", rest @ ..] => (Field::DestinationType, rest),
        ["pkttype", rest @ ..] => (Field::PacketType, rest),
        _ => return None,
    })
}

/// Returns the match that the use of a protocol's header implies.
fn implied_match(words: &[&str]) -> Option<Match> {
    match *words.first()? {
        it @ ("ip" | "ip6") => Some(Match::list(Field::Family, it, false)),
        it @ ("tcp" | "udp" | "icmp" | "icmpv6" | "igmp" | "sctp" | "dccp" | "esp" | "ah") => {
            Some(Match::list(Field::Protocol, it, false))
        }
        _ => None,
    }
}

fn parse_action(words: &[&str]) -> Option<Action> {
    Some(match *words {
        ["accept", ..] => Action::Accept,
        ["drop", ..] => Action::Drop,
        ["reject", ..] => Action::Reject,
        ["return", ..] => Action::Return,
        [] | ["continue" | "comment", ..] => Action::Continue,
        ["jump", chain, ..] => Action::Jump(chain.to_owned()),
        ["goto", chain, ..] => Action::Goto(chain.to_owned()),
        ["redirect", "to", port, ..] => Action::redirect(port),
        ["redirect", ..] => Action::Redirect(None),
        ["dnat", "to", target, ..] | ["dnat", _, "to", target, ..] => Action::dnat(target),
        ["masquerade" | "snat", ..] => Action::Snat,
        ["dnat" | "vmap" | "queue" | "tproxy" | "synproxy" | "fwd" | "#", ..] | ["xt", "target", ..] => Action::Unknown,
        _ => return None,
    })
}

/// Parses a statement or match without a [`Field`], and returns the number of its words.
fn parse_other(words: &[&str]) -> Option<(Option<Match>, usize)> {
    let flags = |mask: &str, set: &str, is_negated| {
        Some(Match::Flags {
            mask: mask.to_owned(),
            set: set.to_owned(),
            is_negated,
        })
    };
    let limit = |is_over| Some(Match::Limit { is_over });
    let per_key = |body: &str| {
        limit(body.contains(" over ")).filter(|_| body.contains("limit rate") || body.contains("ct count"))
    };
    let is_flag = |word: &str| ["fin", "syn", "rst", "psh", "ack", "urg"].contains(&word);
    Some(match *words {
        ["tcp", "flags", "!=", set, "/", mask, ..] => (flags(mask, set, true), 6),
        ["tcp", "flags", set, "/", mask, ..] => (flags(mask, set, false), 5),
        ["tcp", "flags", "&", mask, operator @ ("==" | "!="), set, next, ..]
            if next != "|" && !set.starts_with('{') =>
        {
            (flags(mask, set, operator == "!="), 6)
        }
        ["tcp", "flags", flag, ..] if is_flag(flag) => (flags(flag, flag, false), 3),
        ["limit", "rate", "over", _, ..] | ["ct", "count", "over", _, ..] => (limit(true), 4),
        ["limit", "rate", _, ..] | ["ct", "count", _, ..] => (limit(false), 3),
        ["numgen", _, "mod", _, "<" | "<=" | ">" | ">=", _, "drop", ..] => (limit(true), 6),
        ["numgen", _, "mod", _, _, "drop", ..] => (limit(true), 5),
        ["meter", _, "size", _, body, ..] => (per_key(body), 5),
        ["meter" | "add" | "update", _, body, ..] => (per_key(body), 3),
        ["burst", _, _, ..] | ["counter", "name", _, ..] => (None, 3),
        ["prefix" | "level" | "group", _, ..] => (None, 2),
        [word, ..] if word == "log" || word.contains("bytes/") => (None, 1),
        _ => return None,
    })
}

/// Parses a random or round-robin choice among verdicts or DNAT targets.
fn parse_balancing(rule: &[&str]) -> Option<Vec<Action>> {
    let (map, is_dnat) = match *rule {
        ["numgen", _, "mod", _, "vmap", map, ..] => (map, false),
        ["dnat", .., "numgen", _, "mod", _, "map", map] => (map, true),
        _ => return None,
    };
    let action = |element: &String| {
        let (_, value) = element.split_once(" : ")?;
        if !is_dnat {
            return parse_action(&words(value));
        }
        Some(match value.split_once(" . ") {
            Some((ip, port)) => Action::Dnat(Some(ip.parse().ok()?), Some(port.parse().ok()?)),
            None => Action::dnat(value),
        })
    };
    parse_elements(map).iter().map(action).collect()
}

/// Adds a rule for each action, of which exactly one applies.
fn add_alternatives(rule: &Rule, actions: Vec<Action>, rules: &mut Vec<Rule>) {
    let count = actions.len();
    for (index, action) in actions.into_iter().enumerate() {
        let mut alternative = Rule { action, ..rule.clone() };
        alternative
            .matches
            .extend((index + 1 < count).then_some(Match::Unknown));
        rules.push(alternative);
    }
}

/// Returns the Service of each element, if a map is one of kube-proxy's for Services without endpoints.
fn empty_services<'a>(map: &str, sets: &Sets<'a>) -> impl Iterator<Item = Option<EmptyService>> + use<'a> {
    let name = map
        .strip_prefix('@')
        .filter(|name| name.starts_with(EMPTY_SERVICE_MAPS));
    let listed = name.and_then(|name| sets.get(name)).map_or("", |set| set.listed);
    inside(listed).split(',').map(|element| {
        let is_local = element.trim_end().ends_with("drop");
        EmptyService::from_port_name(element.split('"').nth(1)?, is_local)
    })
}

/// Adds a rule, or one for each element of its verdict map.
fn parse_rule<'a>(mut rest: &'a [&'a str], mut rule: Rule, sets: &Sets<'_>, rules: &mut Vec<Rule>) {
    let elements = |word: &str| match word.strip_prefix('@') {
        Some(name) => sets.get(name).map(|set| Arc::clone(&set.elements)),
        None => (!word.starts_with(['&', '!', '<', '>', '=', '.', '|', '^']) && word != "set" && word != "map")
            .then(|| parse_elements(word)),
    };
    // After an unknown word, a selector may be part of a longer expression. Only these clearly start a match.
    let mut is_lost = false;
    rule.action = loop {
        if let Some(backends) = parse_balancing(rest).filter(|_| !is_lost) {
            return add_alternatives(&rule, backends, rules);
        }
        if let Some(action) = parse_action(rest) {
            break action;
        }
        is_lost &= !matches!(rest, ["tcp" | "udp", "dport", ..] | ["ct", "state", ..]);
        if is_lost {
            rest = &rest[if rest[0] == "." { rest.len().min(2) } else { 1 }..];
            continue;
        }
        rule.matches.extend(implied_match(rest));
        if let Some((test, length)) = parse_other(rest) {
            rule.matches.extend(test);
            rest = &rest[length..];
            continue;
        }
        let (mut fields, mut next) = (Vec::new(), Some(rest));
        while let Some((field, after)) = next.and_then(parse_field) {
            fields.push(field);
            (rest, next) = (after, after.strip_prefix(&["."]));
            rule.matches.extend(next.and_then(implied_match));
        }
        let (operator, operands) = match rest {
            [operator @ ("vmap" | "!=" | "=="), operands @ ..] => (*operator, operands),
            _ => ("==", rest),
        };
        let is_simple = !fields.is_empty() && !matches!(operands.get(1), Some(&("." | "|" | "/")));
        match operands.first().filter(|_| is_simple).and_then(|it| elements(it)) {
            Some(entries) if operator == "vmap" && entries.len() <= MAX_MAP_ELEMENTS => {
                let mut services = empty_services(operands[0], sets);
                for (key, verdict) in entries.iter().filter_map(|it| it.split_once(" : ")) {
                    let mut rule = Rule {
                        action: parse_action(&words(verdict)).unwrap_or(Action::Unknown),
                        packets: None,
                        ..rule.clone()
                    };
                    rule.empty_service = services.next().flatten();
                    // A map cannot hold `reject`, so kube-proxy's lead to a chain with nothing else.
                    if rule.empty_service.is_some() && !rule.is_drop() {
                        rule.action = Action::Reject;
                    }
                    rule.matches.push(Match::Values {
                        fields: fields.clone(),
                        values: [key.to_owned()].into(),
                        is_negated: false,
                    });
                    rules.push(rule);
                }
                return;
            }
            Some(values) if operator != "vmap" => {
                rule.matches.push(Match::Values {
                    fields,
                    values,
                    is_negated: operator == "!=",
                });
                rest = &operands[1..];
            }
            _ => {
                rule.matches.push(Match::Unknown);
                is_lost = true;
            }
        }
    };
    rules.push(rule);
}
