//! Netfilter's rules, and their evaluation for one packet. An unknown match is followed both ways.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use ipnet::IpNet;

use super::service::EmptyService;

/// The kernel's limit on nested jumps.
const MAX_DEPTH: usize = 16;
const MAX_EVALUATED_RULES: usize = 500_000;
/// Stands for a client's ephemeral port.
const CLIENT_PORT: u16 = 50_123;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Source,
    Destination,
    SourcePort,
    Port,
    Protocol,
    Family,
    InLink,
    OutLink,
    /// The conntrack state or status.
    State,
    Uid,
    DestinationType,
    PacketType,
}

#[derive(Debug, Clone)]
pub(super) enum Match {
    /// The fields equal one of the values, whose parts are joined by ` . `.
    Values {
        fields: Vec<Field>,
        values: Arc<[String]>,
        is_negated: bool,
    },
    /// Exactly the TCP flags `set` are set among those of `mask`.
    Flags {
        mask: String,
        set: String,
        is_negated: bool,
    },
    /// A rate, a count of connections or a random share.
    Limit {
        is_over: bool,
    },
    /// A list of sources whose members are unknown, such as an ipset.
    SourceList {
        /// The name of the ipset.
        set: Option<String>,
        is_negated: bool,
    },
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Action {
    #[default]
    Continue,
    Accept,
    Drop,
    Reject,
    Return,
    Jump(String),
    Goto(String),
    Redirect(Option<u16>),
    Dnat(Option<IpAddr>, Option<u16>),
    Snat,
    Unknown,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Rule {
    pub(super) matches: Vec<Match>,
    pub(super) action: Action,
    /// The rule as its tool prints it, without counters.
    pub(super) text: String,
    /// The command that lists its chain.
    pub(super) command: String,
    pub(super) packets: Option<u64>,
    /// The Service for whose lack of endpoints kube-proxy has written it.
    pub(super) empty_service: Option<EmptyService>,
}

#[derive(Debug, Clone)]
pub(super) struct BaseChain {
    pub(super) name: String,
    pub(super) hook: String,
    pub(super) priority: i32,
    pub(super) is_nat: bool,
    pub(super) policy: Rule,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    pub(super) family: String,
    pub(super) name: String,
    pub(super) bases: Vec<BaseChain>,
    pub(super) chains: BTreeMap<String, Vec<Rule>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Host {
    Known(IpAddr),
    /// An address that no rule names.
    Unlisted,
    /// Any other machine.
    Any,
}

/// The first packet of a connection, or the reply to it.
#[derive(Debug, Clone)]
pub(super) struct Packet {
    pub(super) client: Host,
    pub(super) server: SocketAddr,
    pub(super) is_reply: bool,
    pub(super) is_udp: bool,
    /// `None` stands for any link other than `lo`.
    pub(super) in_link: Option<String>,
    pub(super) out_link: Option<String>,
    pub(super) uid: Option<u32>,
    pub(super) is_to_local: bool,
    pub(super) is_translated: bool,
    pub(super) is_over_limit: bool,
    /// Its position in [`Trace::translations`], if NAT chooses among several destinations.
    pub(super) backend: usize,
}

/// The rules that act on a packet.
#[derive(Debug, Default)]
pub(super) struct Trace<'a> {
    /// The rule that stops it, whatever the unknown matches do.
    pub(super) blocker: Option<&'a Rule>,
    /// All rules that may stop it.
    pub(super) drops: Vec<&'a Rule>,
    /// The destinations that NAT may give it.
    pub(super) translations: Vec<(&'a Rule, SocketAddr)>,
    pub(super) may_be_masqueraded: bool,
    /// Whether its destination or verdict depends on something that is not modelled.
    pub(super) is_uncertain: bool,
}

/// Combines three-valued results: `decisive` is true for "any" and false for "all".
fn combine(results: impl Iterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let mut combined = Some(!decisive);
    for result in results {
        match result {
            Some(value) if value == decisive => return result,
            Some(_) => {}
            None => combined = None,
        }
    }
    combined
}

fn in_range<T: std::str::FromStr + PartialOrd>(value: T, range: &str) -> Option<bool> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    Some((first.parse::<T>().ok()?..=last.parse().ok()?).contains(&value))
}

impl Host {
    fn is_in(self, range: &str) -> Option<bool> {
        match self {
            _ if range.ends_with("/0") => Some(true),
            Self::Known(ip) => range
                .parse::<IpNet>()
                .map(|it| it.contains(&ip))
                .ok()
                .or_else(|| in_range(ip, range)),
            Self::Any if !range.starts_with("127.") && !matches!(range, "::1" | "::1/128") => None,
            _ => Some(false),
        }
    }
}

impl Packet {
    pub(super) fn new(client: Host, server: SocketAddr, is_udp: bool) -> Self {
        Self {
            client,
            server,
            is_udp,
            is_reply: false,
            in_link: Some(String::new()),
            out_link: Some(String::new()),
            uid: None,
            is_to_local: false,
            is_translated: false,
            is_over_limit: false,
            backend: 0,
        }
    }

    fn has(&self, field: Field, value: &str) -> Option<bool> {
        let (client, server) = (
            (self.client, CLIENT_PORT),
            (Host::Known(self.server.ip()), self.server.port()),
        );
        let (from, to) = if self.is_reply {
            (server, client)
        } else {
            (client, server)
        };
        let is = |names: &[&str]| Some(names.iter().any(|it| it.eq_ignore_ascii_case(value)));
        let is_link = |link: &Option<String>| match link {
            Some(name) => Some(
                value
                    .strip_suffix(['*', '+'])
                    .map_or(name == value, |it| name.starts_with(it)),
            ),
            None => (value == "lo").then_some(false),
        };
        match field {
            Field::Source => from.0.is_in(value),
            Field::Destination => to.0.is_in(value),
            Field::SourcePort => in_range(from.1, &value.replace(':', "-")),
            Field::Port => in_range(to.1, &value.replace(':', "-")),
            Field::Protocol => is(if self.is_udp {
                &["udp", "17", "all"]
            } else {
                &["tcp", "6", "all"]
            }),
            Field::Family => is(if self.server.is_ipv4() {
                &["ip", "ipv4"]
            } else {
                &["ip6", "ipv6"]
            }),
            Field::InLink => is_link(&self.in_link),
            Field::OutLink => is_link(&self.out_link),
            Field::State if value.eq_ignore_ascii_case("dnat") => Some(self.is_translated),
            Field::State => is(if self.is_reply {
                &["established", "confirmed", "seen-reply"]
            } else {
                &["new"]
            }),
            Field::Uid => in_range(self.uid?, value),
            Field::DestinationType => is(if self.is_to_local { &["local"] } else { &["unicast"] }),
            Field::PacketType => is(&["host", "unicast"]),
        }
    }

    fn satisfies(&self, test: &Match) -> Option<bool> {
        match test {
            Match::Values {
                fields,
                values,
                is_negated,
            } => {
                let equals = |value: &String| {
                    combine(
                        fields
                            .iter()
                            .zip(value.split(" . "))
                            .map(|(field, it)| self.has(*field, it)),
                        false,
                    )
                };
                Some(combine(values.iter().map(equals), true)? != *is_negated)
            }
            Match::Flags { mask, set, is_negated } => {
                let mut flags = ["fin", "syn", "rst", "psh", "ack", "urg", "ecn", "cwr"].into_iter();
                let is_set = |flag| mask.contains(flag) && (flag == "syn" || flag == "ack" && self.is_reply);
                Some(flags.all(|it| is_set(it) == set.contains(it)) != *is_negated)
            }
            Match::Limit { is_over } => Some(*is_over == self.is_over_limit),
            Match::SourceList { is_negated, .. } if self.client == Host::Unlisted && !self.is_reply => {
                Some(*is_negated)
            }
            Match::SourceList { .. } | Match::Unknown => None,
        }
    }
}

impl Match {
    /// Creates a match of one field against a comma-separated list.
    pub(super) fn list(field: Field, values: &str, is_negated: bool) -> Self {
        Self::Values {
            fields: vec![field],
            values: values.split(',').map(str::to_owned).collect(),
            is_negated,
        }
    }
}

impl Action {
    /// Parses `IP`, `IP:PORT` or `:PORT`. A range is unknown.
    pub(super) fn dnat(target: &str) -> Self {
        let both = target
            .parse()
            .map(|it: SocketAddr| Self::Dnat(Some(it.ip()), Some(it.port())));
        let ip = both.or_else(|_| {
            target
                .trim_matches(['[', ']'])
                .parse()
                .map(|it| Self::Dnat(Some(it), None))
        });
        let port = || Some(Self::Dnat(None, Some(target.strip_prefix(':')?.parse().ok()?)));
        ip.ok().or_else(port).unwrap_or(Self::Unknown)
    }

    /// Returns the destination that it gives a packet for `server`.
    fn destination(&self, server: SocketAddr, redirect_ip: Option<IpAddr>) -> Option<SocketAddr> {
        let (ip, port) = match *self {
            Self::Redirect(port) => (redirect_ip, port),
            Self::Dnat(ip, port) => (ip, port),
            _ => return None,
        };
        let target = SocketAddr::new(ip.unwrap_or(server.ip()), port.unwrap_or(server.port()));
        (target.is_ipv4() == server.is_ipv4()).then_some(target)
    }

    pub(super) fn redirect(port: &str) -> Self {
        port.trim_start_matches(':')
            .parse()
            .map_or(Self::Unknown, |it| Self::Redirect(Some(it)))
    }
}

impl Rule {
    pub(super) fn is_drop(&self) -> bool {
        matches!(self.action, Action::Drop | Action::Reject)
    }

    pub(super) fn has_limit(&self) -> bool {
        self.matches.iter().any(|it| matches!(it, Match::Limit { .. }))
    }

    /// Returns the values that it requires of a field.
    pub(super) fn values(&self, field: Field) -> &[String] {
        let found = self.matches.iter().find_map(|it| match it {
            Match::Values {
                fields,
                values,
                is_negated: false,
            } if fields == &[field] => Some(&values[..]),
            _ => None,
        });
        found.unwrap_or_default()
    }
}

impl Table {
    /// Collects the rules that may decide, and returns whether the chain may return. `None` means too many rules.
    fn walk<'a>(
        &'a self,
        chain: &str,
        packet: &Packet,
        depth: usize,
        budget: &mut usize,
        deciders: &mut Vec<&'a Rule>,
    ) -> Option<bool> {
        let mut may_return = false;
        for rule in self.chains.get(chain).filter(|_| depth <= MAX_DEPTH)? {
            *budget = budget.checked_sub(1)?;
            let applies = combine(rule.matches.iter().map(|it| packet.satisfies(it)), false);
            match &rule.action {
                _ if applies == Some(false) => continue,
                Action::Continue => continue,
                Action::Return => may_return = true,
                Action::Goto(target) => may_return |= self.walk(target, packet, depth + 1, budget, deciders)?,
                Action::Jump(target) => {
                    if self.walk(target, packet, depth + 1, budget, deciders)? {
                        continue;
                    }
                }
                _ => deciders.push(rule),
            }
            if applies.is_some() {
                return Some(may_return);
            }
        }
        Some(true)
    }
}

impl<'a> Trace<'a> {
    /// Passes a packet through a hook. `redirect_ip` is the target of a redirect; without it, NAT chains are skipped.
    pub(super) fn pass(&mut self, tables: &'a [Table], hook: &str, packet: &mut Packet, redirect_ip: Option<IpAddr>) {
        let tables = tables
            .iter()
            .filter(|it| it.family == "inet" || packet.has(Field::Family, &it.family) == Some(true));
        let bases = tables.flat_map(|table| table.bases.iter().map(move |base| (table, base)));
        let mut bases = Vec::from_iter(bases.filter(|(_, base)| base.hook == hook));
        bases.sort_by_key(|(_, base)| base.priority);
        for (table, base) in bases {
            if self.blocker.is_some()
                || base.is_nat && (redirect_ip.is_none() || packet.is_translated && hook != "postrouting")
            {
                continue;
            }
            let (mut deciders, mut budget) = (Vec::new(), MAX_EVALUATED_RULES);
            let Some(may_return) = table.walk(&base.name, packet, 0, &mut budget, &mut deciders) else {
                self.is_uncertain = true;
                continue;
            };
            deciders.extend(may_return.then_some(&base.policy));
            let Some(&last) = deciders.last() else { continue };
            self.drops.extend(deciders.iter().filter(|it| it.is_drop()));
            self.may_be_masqueraded |= deciders.iter().any(|it| it.action == Action::Snat);
            let mut translations = Vec::new();
            for &rule in &deciders {
                let target = rule.action.destination(packet.server, redirect_ip);
                translations.extend(target.map(|target| (rule, target)));
            }
            // Which backend a balancing rule picks is unknown, but the packet certainly goes to one of them.
            let is_ambiguous_nat = (1..deciders.len()).contains(&translations.len());
            self.is_uncertain |= is_ambiguous_nat || deciders.iter().any(|rule| rule.action == Action::Unknown);
            if self.is_uncertain {
                continue;
            }
            translations.sort_by_key(|(_, target)| *target);
            translations.dedup_by_key(|(_, target)| *target);
            match translations.get(packet.backend).or(translations.first()) {
                Some(&(_, target)) => {
                    packet.server = target;
                    packet.is_translated = true;
                    self.translations = translations;
                }
                None => self.blocker = deciders.iter().all(|rule| rule.is_drop()).then_some(last),
            }
        }
    }
}

/// Splits a rule at spaces, except within quotes, braces and parentheses.
pub(super) fn words(line: &str) -> Vec<&str> {
    let (mut depth, mut is_quoted, mut previous) = (0, false, ' ');
    let split = line.split(|it: char| {
        match it {
            '"' if previous != '\\' => is_quoted = !is_quoted,
            '{' | '(' if !is_quoted => depth += 1,
            '}' | ')' if !is_quoted => depth -= 1,
            _ => {}
        }
        previous = it;
        it.is_whitespace() && depth == 0 && !is_quoted
    });
    split.filter(|it| !it.is_empty()).collect()
}

/// Returns the number of a standard priority or iptables table.
pub(super) fn priority(name: &str) -> i32 {
    match name {
        "raw" => -300,
        "mangle" => -150,
        "nat" | "dstnat" => -100,
        "security" => 50,
        "srcnat" => 100,
        _ => name.parse().unwrap_or(0),
    }
}
