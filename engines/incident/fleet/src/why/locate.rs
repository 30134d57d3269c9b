//! Finds the host that has a target or an address, from the facts that the collectors state passively.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_diagnosis::{Detail, Endpoint, EntityKind, Fact};
use qd_fleet_collector::protocol::{Message, Request};
use qd_why::{Answer, Question, Sent, SentKind, Target};

use super::WhyError;
use crate::{
    Fleet, Host, HostError,
    link::{Route, unexpected},
    window::FactCache,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a collector has to state its addresses.
const FACTS_TIMEOUT: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct HostEntry {
    pub(super) name: String,
    pub(super) ips: Vec<IpAddr>,
    pub(super) facts: Vec<Arc<Fact>>,
    pub(super) failure: Option<HostError>,
}

/// An entry for each host, in the fleet's order.
pub(super) struct Directory(pub(super) Vec<HostEntry>);

/// Returns the addresses at which other hosts can call a host.
fn stated_ips(facts: &[Arc<Fact>]) -> Vec<IpAddr> {
    let stated = facts.iter().flat_map(|fact| match &fact.detail {
        Detail::Address(it) if it.namespace.is_none() && !it.is_private => &it.ips[..],
        _ => &[],
    });
    stated.copied().collect()
}

async fn read_facts(host: &Host) -> Result<Vec<Arc<Fact>>, HostError> {
    let (mut collector, mut cache, started) = (host.collector().await?, FactCache::default(), Instant::now());
    loop {
        let Message::Status(status) = collector.call(&Request::Status { is_brief: false }).await? else {
            return Err(unexpected());
        };
        let facts = match status.window {
            Some(header) => cache.window(&mut collector, header).await?.facts,
            None => Vec::new(),
        };
        if !stated_ips(&facts).is_empty() || status.is_settled || started.elapsed() > FACTS_TIMEOUT {
            return Ok(facts);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read_entry(host: &Host) -> HostEntry {
    let result = read_facts(host).await;
    let (failure, facts) = (result.as_ref().err().cloned(), result.unwrap_or_default());
    let mut ips = stated_ips(&facts);
    if ips.is_empty() {
        ips = Route::addresses(&host.route).await;
    }
    HostEntry {
        name: host.target.name.clone(),
        ips,
        facts,
        failure,
    }
}

fn is_about(fact: &Fact, target: &Target) -> bool {
    let (entity, listener) = match &fact.detail {
        Detail::Listens(it) => (&fact.entity, Some(&it.endpoint)),
        _ => (&fact.entity, None),
    };
    match (target, listener) {
        (Target::Port(port), Some(Endpoint::Tcp(address, None))) => address.port() == *port,
        (Target::Number(port), Some(Endpoint::Tcp(address, None))) => u32::from(address.port()) == *port,
        (Target::Socket(path), Some(Endpoint::Unix(bound))) => path == bound,
        (Target::Name(name), _) => [
            entity.name.as_str(),
            entity.short_name(),
            qd_services::display_name(entity, None),
        ]
        .contains(&name.as_str()),
        (Target::Container(name), _) => entity.kind == EntityKind::Container && entity.name == *name,
        _ => false,
    }
}

impl Directory {
    pub(super) async fn load(fleet: &Fleet) -> Self {
        Self(futures::future::join_all(fleet.hosts().iter().map(|host| read_entry(host))).await)
    }

    fn select(&self, is_match: &dyn Fn(&HostEntry) -> bool) -> Vec<usize> {
        (0..self.0.len()).filter(|index| is_match(&self.0[*index])).collect()
    }

    /// Returns the hosts that have one of the addresses. Loopback belongs to none.
    pub(super) fn owners(&self, ips: &[IpAddr]) -> Vec<usize> {
        self.select(&|host| {
            ips.iter()
                .map(IpAddr::to_canonical)
                .any(|ip| !ip.is_loopback() && host.ips.contains(&ip))
        })
    }

    pub(super) fn names(&self, hosts: &[usize]) -> String {
        qd_ssh::ranges::fold(hosts.iter().map(|index| self.0[*index].name.as_str()))
    }

    /// Adds the hosts that could not be read to an answer's gaps.
    pub(super) fn note_failures(&self, answer: &mut Answer) {
        let failures = Vec::from_iter(
            self.0
                .iter()
                .filter_map(|it| Some((&it.name, it.failure.as_ref()?.to_string()))),
        );
        for (hosts, reason) in crate::fold_notes(failures.iter().map(|(name, reason)| (name.as_str(), reason.as_str())))
        {
            let gap = format!("{hosts}: {reason}");
            if !answer.gaps.contains(&gap) {
                answer.gaps.push(gap);
            }
        }
    }

    /// Returns the only host that has the target. `own` receives the lookup, and the hosts that could not be read.
    pub(super) async fn find_start(&self, question: &Question, own: &mut Answer) -> Result<usize, WhyError> {
        let found = match question.target.as_ref().ok_or(WhyError::NotFound)? {
            Target::Url(text) => {
                let url = url::Url::parse(text).map_err(|_| WhyError::NotFound)?;
                self.resolve(
                    url.host_str().unwrap_or_default().trim_matches(['[', ']']),
                    question,
                    own,
                )
                .await
            }
            Target::Address(name, _) => self.resolve(name, question, own).await,
            target => self.select(&|host| host.facts.iter().any(|fact| is_about(fact, target))),
        };
        self.note_failures(own);
        let unread = self
            .0
            .iter()
            .find_map(|it| Some(WhyError::Host(it.name.clone(), it.failure.clone()?)));
        match found[..] {
            [only] => Ok(only),
            [] => Err(unread.unwrap_or(WhyError::NotFound)),
            _ => Err(WhyError::Ambiguous(self.names(&found))),
        }
    }

    async fn resolve(&self, name: &str, question: &Question, own: &mut Answer) -> Vec<usize> {
        let named = self.select(&|host| host.name.eq_ignore_ascii_case(name));
        if let Ok(ip) = name.parse() {
            return if named.is_empty() { self.owners(&[ip]) } else { named };
        } else if !named.is_empty() || question.is_passive {
            return named;
        }
        own.sent.push(Sent {
            kind: SentKind::Lookup,
            peer: "this machine's resolver".to_owned(),
            count: 1,
        });
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await;
        self.owners(&Vec::from_iter(found.into_iter().flatten().flatten().map(|it| it.ip())))
    }
}
