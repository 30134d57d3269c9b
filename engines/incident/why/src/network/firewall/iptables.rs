//! Parses the output of `iptables-save -c`.

use qd_os::text::shell_quote;

use super::{
    rules::{Action, BaseChain, Field, Match, Rule, Table, priority, words},
    service::EmptyService,
};

/// Options that do not decide whether a rule matches.
const NEUTRAL_OPTIONS: &str = "--comment --limit-burst --name --mask --rsource --rdest --set --seconds --hitcount --reap \
    --rttl --mode --packet";
/// Modules that match only through their options.
const KNOWN_MODULES: &str = "tcp udp multiport comment state conntrack addrtype owner iprange pkttype limit hashlimit \
    connlimit recent statistic set";
const NON_TERMINAL_TARGETS: &str =
    "LOG NFLOG MARK CONNMARK TCPMSS CT NOTRACK TOS DSCP TTL HL CHECKSUM CLASSIFY SET TRACE AUDIT";

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// `program` is the command that manages these rules, such as `ip6tables-legacy`.
pub(super) fn parse(output: &str, program: &str) -> Vec<Table> {
    let mut tables = Vec::<Table>::new();
    for line in output.lines() {
        if let Some(name) = line.strip_prefix('*') {
            let family = if program.starts_with("ip6") { "ip6" } else { "ip" };
            tables.push(Table {
                family: family.to_owned(),
                name: name.to_owned(),
                ..Table::default()
            });
        }
        let Some(table) = tables.last_mut() else { continue };
        let new_rule = |chain: &str, counters: &str, text: String| Rule {
            packets: counters.split(['[', ':']).nth(1).and_then(|it| it.parse().ok()),
            command: format!(
                "{program} -t {} -nvL {} --line-numbers",
                shell_quote(&table.name),
                shell_quote(chain)
            ),
            text,
            ..Rule::default()
        };
        match words(line.trim_start_matches(':')).as_slice() {
            [name, policy, counters] if line.starts_with(':') => {
                table.chains.insert((*name).to_owned(), Vec::new());
                let action = match *policy {
                    "-" => continue,
                    "DROP" => Action::Drop,
                    _ => Action::Accept,
                };
                table.bases.push(BaseChain {
                    name: (*name).to_owned(),
                    hook: name.to_lowercase(),
                    priority: priority(&table.name),
                    is_nat: table.name == "nat",
                    policy: Rule {
                        action,
                        ..new_rule(name, counters, format!("{name} policy {policy}"))
                    },
                });
            }
            [counters, "-A", chain, options @ ..] => {
                let mut rule = new_rule(chain, counters, format!("-A {chain} {}", options.join(" ")));
                parse_options(options, table, &mut rule);
                rule.empty_service = EmptyService::from_rule(options);
                table.chains.entry((*chain).to_owned()).or_default().push(rule);
            }
            _ => {}
        }
    }
    tables
}

fn parse_options(words: &[&str], table: &Table, rule: &mut Rule) {
    for (index, &option) in words.iter().enumerate().filter(|(_, it)| it.starts_with('-')) {
        let is_negated = words[..index].ends_with(&["!"]);
        let argument = |offset: usize| words.get(index + offset).copied().unwrap_or_default();
        let list = |field| Match::list(field, argument(1), is_negated);
        rule.matches.push(match option {
            _ if words[..index].ends_with(&["--comment"]) => continue,
            "-j" | "-g" => {
                rule.action = parse_target(&words[index..], table);
                return;
            }
            "-s" | "--src-range" => list(Field::Source),
            "-d" | "--dst-range" => list(Field::Destination),
            "-p" => list(Field::Protocol),
            "-i" => list(Field::InLink),
            "-o" => list(Field::OutLink),
            "--dport" | "--dports" => list(Field::Port),
            "--sport" | "--sports" => list(Field::SourcePort),
            "--state" | "--ctstate" => list(Field::State),
            "--uid-owner" => list(Field::Uid),
            "--dst-type" => list(Field::DestinationType),
            "--pkt-type" => list(Field::PacketType),
            "--tcp-flags" => Match::Flags {
                mask: argument(1).to_lowercase(),
                set: argument(2).to_lowercase(),
                is_negated,
            },
            "--limit" | "--hashlimit-upto" | "--connlimit-upto" => Match::Limit { is_over: is_negated },
            "--update" | "--rcheck" if !words.contains(&"--hitcount") => Match::SourceList { set: None, is_negated },
            "--hashlimit-above" | "--connlimit-above" | "--update" | "--rcheck" => {
                Match::Limit { is_over: !is_negated }
            }
            "--probability" | "--every" if table.name != "nat" => Match::Limit { is_over: true },
            "--match-set" if argument(2) == "src" => Match::SourceList {
                set: Some(argument(1).to_owned()),
                is_negated,
            },
            "-m" if is_listed(KNOWN_MODULES, argument(1)) => continue,
            _ if is_listed(NEUTRAL_OPTIONS, option)
                || option.starts_with("--hashlimit-")
                || option.starts_with("--connlimit-") =>
            {
                continue;
            }
            _ => Match::Unknown,
        });
    }
}

fn parse_target(words: &[&str], table: &Table) -> Action {
    match *words {
        ["-g", chain] => Action::Goto(chain.to_owned()),
        [_, chain] if table.chains.contains_key(chain) => Action::Jump(chain.to_owned()),
        [_, "ACCEPT"] => Action::Accept,
        [_, "DROP"] => Action::Drop,
        [_, "RETURN"] => Action::Return,
        [_, "REJECT", ..] => Action::Reject,
        [_, "REDIRECT"] => Action::Redirect(None),
        [_, "REDIRECT", "--to-ports", port, ..] => Action::redirect(port),
        [_, "DNAT", "--to-destination", target, ..] => Action::dnat(target),
        [_, "MASQUERADE" | "SNAT", ..] => Action::Snat,
        [_, target, ..] if is_listed(NON_TERMINAL_TARGETS, target) => Action::Continue,
        _ => Action::Unknown,
    }
}
