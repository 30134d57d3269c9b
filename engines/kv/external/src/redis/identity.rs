//! Decides which addresses get a login, and which servers belong to the deployment. It does no I/O.
//!
//! A node behind a port mapping announces an address at which an unrelated server may listen. Redis shows nothing of
//! itself before a login, so the login goes only where the deployment sends its own clients, and identity comes second.

use std::collections::{BTreeMap, BTreeSet};

use crate::redis::{
    Address, Config, Error,
    client::MAX_NODES,
    sample::{Peer, Sample, SentinelGroup},
};

/// The logins that an address may receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Logins {
    pub(crate) data: bool,
    pub(crate) sentinel: bool,
}

/// The nodes that are known to belong to the deployment.
#[derive(Default)]
pub(crate) struct Deployment {
    /// The last readable sample of each.
    verified: BTreeMap<Address, Sample>,
    /// The targets of `MOVED` and `ASK`.
    redirects: BTreeSet<Address>,
}

impl Deployment {
    /// Stores the readable samples, which must all belong to the deployment.
    pub(crate) fn update(&mut self, samples: &BTreeMap<Address, Sample>) {
        for (address, sample) in samples.iter().filter(|(_, sample)| sample.is_readable()) {
            self.verified.insert(address.clone(), sample.clone());
        }
    }

    /// Forgets the nodes that have no sample.
    pub(crate) fn retain(&mut self, samples: &BTreeMap<Address, Sample>) {
        self.verified.retain(|address, _| samples.contains_key(address));
    }

    pub(crate) fn add_redirect(&mut self, target: Address) {
        if self.redirects.len() >= MAX_NODES {
            self.redirects.clear();
        }
        self.redirects.insert(target);
    }

    /// Returns the logins that an address may receive before it has shown its identity.
    pub(crate) fn logins(&self, address: &Address, config: &Config) -> Logins {
        if *address == config.address || config.send_login_to.contains(address) {
            return Logins {
                data: true,
                sentinel: true,
            };
        }
        // A node's old sample does not vouch for the next server at its address.
        let others = || {
            self.verified
                .iter()
                .filter(|(own, _)| *own != address)
                .map(|(_, sample)| sample)
        };
        let mut sentinels = others()
            .flat_map(|sample| &sample.groups)
            .flat_map(|group| &group.sentinels);
        let is_sentinel = sentinels.any(|peer| peer.address == *address);
        let is_shared_with_sentinels = others().any(|sample| sample.info.is_sentinel() && sample.has_logged_in);
        let has_clients = self.redirects.contains(address)
            || self.is_upstream(address, &config.address)
            || others().any(|sample| sends_clients_to(sample, address));
        Logins {
            data: has_clients || is_sentinel && is_shared_with_sentinels,
            sentinel: is_sentinel,
        }
    }

    /// Returns whether the seed replicates from an address, at any distance. Each link has logged in to its primary.
    fn is_upstream(&self, address: &Address, seed: &Address) -> bool {
        let linked_primary = |replica: &Address| {
            let sample = self.verified.get(replica)?;
            sample
                .primary
                .as_ref()
                .filter(|_| sample.is_linked() || sample.is_syncing())
        };
        // Replicas can form a cycle.
        std::iter::successors(linked_primary(seed), |primary| linked_primary(primary))
            .take(MAX_NODES)
            .any(|primary| primary == address)
    }

    /// Returns whether a server's identity matches what a verified node, or one of `newer`, reports.
    pub(crate) fn contains(&self, address: &Address, sample: &Sample, newer: &BTreeMap<Address, Sample>) -> bool {
        self.verified.iter().chain(newer).any(|(known_address, known)| {
            is_same_id(known.info.text("run_id"), sample.info.text("run_id"))
                || is_cluster_member(known, address, sample)
                || known.groups.iter().any(|group| is_in_group(group, address, sample))
                || is_replica_of(known, known_address, address, sample)
                || is_primary_of(known, address, sample)
        })
    }

    /// Replaces the errors of unidentified servers that would blame the deployment or the password.
    pub(crate) fn qualify_errors(&self, samples: &mut BTreeMap<Address, Sample>, config: &Config) {
        let is_accepted = samples
            .values()
            .any(|sample| sample.has_logged_in && !sample.info.is_sentinel());
        for (address, sample) in samples.iter_mut() {
            if *address == config.address || sample.is_readable() {
                continue;
            }
            let has_login = self.logins(address, config).data;
            let reason = match &sample.error {
                Some(Error::WrongLogin) if is_accepted && has_login => {
                    "it rejects the login that other nodes accept, so it may be another server".to_owned()
                }
                Some(error @ (Error::MaxClients | Error::Server { .. } | Error::Unavailable(_)))
                    if !has_login && !self.verified.contains_key(address) =>
                {
                    format!("its identity cannot be read: {error}")
                }
                _ => continue,
            };
            *sample = Sample::failed(Error::Unverified(reason));
        }
    }
}

/// Returns the error for a readable server that [`Deployment::contains`] rejects.
pub(crate) fn mismatch() -> Error {
    Error::Unverified("the server at that address shares no ID with this deployment".to_owned())
}

fn is_same_id(first: &str, second: &str) -> bool {
    // Redis fills an unused replication ID with zeros.
    first == second && first.bytes().any(|byte| byte != b'0')
}

/// Returns whether a cluster's or a Sentinel's clients log in to an address. They skip failed nodes, except a master.
fn sends_clients_to(sample: &Sample, address: &Address) -> bool {
    let is_usable = |peer: &Peer| peer.address == *address && !peer.fields.has_flag("s_down");
    let is_monitored =
        |group: &SentinelGroup| group.primary.address == *address || group.replicas.iter().any(is_usable);
    let mut members = sample.members.iter().filter(|member| !member.has_flag("fail"));
    members.any(|member| member.address.as_ref() == Some(address)) || sample.groups.iter().any(is_monitored)
}

fn is_cluster_member(known: &Sample, address: &Address, sample: &Sample) -> bool {
    if let Some(myself) = sample.members.iter().find(|member| member.has_flag("myself")) {
        return known.members.iter().any(|member| member.id == myself.id);
    }
    // A node that loads its data does not report its ID, and the cluster's clients fail at its address all the same.
    let is_loading = sample.is_cluster() && sample.info.text("loading") == "1";
    is_loading
        && known
            .members
            .iter()
            .any(|member| member.address.as_ref() == Some(address))
}

fn is_in_group(group: &SentinelGroup, address: &Address, sample: &Sample) -> bool {
    let has_id = |peer: &Peer, id: &str| is_same_id(peer.fields.text("runid"), id);
    if !sample.info.is_sentinel() {
        // A Sentinel that has never read its master knows it only by its address.
        let is_unread_master = group.primary.address == *address && group.primary.fields.get("runid").is_none();
        let mut monitored = std::iter::once(&group.primary).chain(&group.replicas);
        return is_unread_master || monitored.any(|peer| has_id(peer, sample.info.text("run_id")));
    }
    match &sample.sentinel_id {
        Some(id) => group.sentinels.iter().any(|peer| has_id(peer, id)),
        // Before 6.2, a Sentinel does not report its own ID.
        None => sample.groups.iter().any(|own| {
            own.primary.address == group.primary.address || has_id(&own.primary, group.primary.fields.text("runid"))
        }),
    }
}

/// Returns whether two nodes have a replication ID in common. The second ID is that from before a failover.
fn shares_history(first: &Sample, second: &Sample) -> bool {
    let names = ["master_replid", "master_replid2"];
    let is_shared = |id: &str| names.iter().any(|name| is_same_id(id, second.info.text(name)));
    names.iter().any(|name| is_shared(first.info.text(name)))
}

/// Returns whether a replica without its primary's ID explains an entry in that primary's list of replicas.
fn awaits_history(primary: &Sample, replica: &Sample) -> bool {
    let (port, primary_port) = (replica.info.number("tcp_port"), replica.info.number("master_port"));
    // Before 4.0 there are no replication IDs.
    let has_no_ids = [primary, replica]
        .iter()
        .all(|node| node.info.get("master_replid").is_none());
    let is_copying =
        |entry: &Peer| replica.is_syncing() || !replica.is_linked() && entry.fields.text("state") != "online";
    let mut entries = primary
        .replicas
        .iter()
        .filter(|entry| entry.fields.number("port") == port);
    primary_port == primary.info.number("tcp_port") && entries.any(|entry| has_no_ids || is_copying(entry))
}

fn is_replica_of(known: &Sample, known_address: &Address, address: &Address, sample: &Sample) -> bool {
    let Some(primary) = &sample.primary else { return false };
    let is_listed = known.replicas.iter().any(|entry| entry.address == *address);
    let is_reconnecting = primary == known_address && !sample.is_linked();
    shares_history(known, sample) || is_reconnecting || is_listed && awaits_history(known, sample)
}

fn is_primary_of(known: &Sample, address: &Address, sample: &Sample) -> bool {
    known.primary.as_ref() == Some(address) && (shares_history(known, sample) || awaits_history(sample, known))
}

#[cfg(test)]
mod tests {
    use qd_redis_rules::Fields;

    use super::*;
    use crate::redis::sample::ClusterMember;

    fn address(port: u16) -> Address {
        Address::Tcp("a".into(), port)
    }

    fn sample(info: &str) -> Sample {
        Sample::from_info(&format!("role:master {info}").replace(' ', "\n"), &address(1))
    }

    fn peer(port: u16, fields: &str) -> Peer {
        Peer {
            address: address(port),
            fields: Fields::from_list(fields, ' '),
        }
    }

    fn cluster_node(lines: &[&str]) -> Sample {
        let parse = |line: &&str| ClusterMember::parse(&format!("{line} - 0 0 1 connected"), &address(1)).unwrap();
        Sample {
            members: lines.iter().map(parse).collect(),
            ..sample("cluster_enabled:1")
        }
    }

    /// Returns a deployment whose seed is on port 1.
    fn deployment(seed: Sample) -> Deployment {
        let mut deployment = Deployment::default();
        deployment.update(&BTreeMap::from([(address(1), seed)]));
        deployment
    }

    fn contains(deployment: &Deployment, port: u16, sample: &Sample) -> bool {
        deployment.contains(&address(port), sample, &BTreeMap::new())
    }

    fn logins(deployment: &Deployment, port: u16) -> (bool, bool) {
        let logins = deployment.logins(&address(port), &Config::parse("a:1").unwrap());
        (logins.data, logins.sentinel)
    }

    #[test]
    fn replica_needs_the_replication_id_or_a_sync_in_progress() {
        let replica = "role:slave tcp_port:2 master_host:b master_port:1";
        for (state, info, is_member) in [
            ("online", "master_replid:bb master_replid2:00".to_owned(), false),
            ("online", "master_replid:bb master_replid2:aa".to_owned(), false),
            (
                "online",
                format!("{replica} master_link_status:up master_replid:aa"),
                true,
            ),
            (
                "online",
                format!("{replica} master_link_status:up master_replid:bb master_replid2:00"),
                false,
            ),
            (
                "online",
                format!("{replica} master_link_status:down master_replid:bb"),
                false,
            ),
            (
                "online",
                format!("{replica} master_sync_in_progress:1 master_replid:bb"),
                true,
            ),
            (
                "wait_bgsave",
                format!("{replica} master_link_status:down master_replid:bb"),
                true,
            ),
        ] {
            let own = format!("tcp_port:1 master_replid:aa master_replid2:00 slave0:ip=a,port=2,state={state}");
            let deployment = deployment(sample(&own));
            assert_eq!(contains(&deployment, 2, &sample(&info)), is_member, "{state} {info}");
            assert_eq!(logins(&deployment, 2), (false, false));
        }
    }

    #[test]
    fn primary_gets_the_login_only_while_its_replica_is_linked() {
        for (link, has_login) in [("up", true), ("down", false)] {
            let own = format!("role:slave master_host:a master_port:2 master_link_status:{link} master_replid:aa");
            let deployment = deployment(sample(&own));
            assert_eq!(logins(&deployment, 2), (has_login, false));
            assert!(contains(&deployment, 2, &sample("master_replid:cc master_replid2:aa")));
            assert!(!contains(&deployment, 2, &sample("master_replid:cc")));
        }
    }

    #[test]
    fn cluster_node_needs_a_listed_id_and_a_failed_one_gets_no_login() {
        let deployment = deployment(cluster_node(&[
            "x a:1 myself,master",
            "y a:2 master",
            "z a:3 master,fail",
        ]));
        assert!(contains(&deployment, 2, &cluster_node(&["y a:2 myself,master"])));
        assert!(!contains(&deployment, 2, &cluster_node(&["other a:2 myself,master"])));
        assert!(!contains(&deployment, 2, &sample("")));
        assert_eq!(
            [2, 3].map(|port| logins(&deployment, port)),
            [(true, false), (false, false)]
        );
    }

    #[test]
    fn sentinel_names_nodes_by_id_and_its_password_stays_with_sentinels() {
        let sentinel = |id: &str| Sample {
            sentinel_id: Some(id.to_owned()),
            ..sample("redis_mode:sentinel")
        };
        let mut seed = sentinel("s1");
        seed.groups.push(SentinelGroup {
            primary: peer(2, "name=m runid=aa"),
            replicas: vec![peer(3, "runid=bb flags=slave,s_down")],
            sentinels: vec![peer(4, "runid=s2")],
        });
        let deployment = deployment(seed);
        assert!(contains(&deployment, 2, &sample("run_id:aa")) && !contains(&deployment, 2, &sample("run_id:cc")));
        assert!(contains(&deployment, 4, &sentinel("s2")) && !contains(&deployment, 4, &sentinel("s3")));
        let expected = [(true, false), (false, false), (false, true)];
        assert_eq!([2, 3, 4].map(|port| logins(&deployment, port)), expected);
    }

    #[test]
    fn errors_of_unidentified_servers_blame_neither_the_deployment_nor_the_password() {
        let seed = Sample {
            has_logged_in: true,
            ..cluster_node(&["x a:1 myself,master", "y a:2 master"])
        };
        let failures = [Error::WrongLogin, Error::MaxClients].map(Sample::failed);
        let mut samples = BTreeMap::from_iter((1..).map(address).zip([seed.clone()].into_iter().chain(failures)));
        deployment(seed).qualify_errors(&mut samples, &Config::parse("a:1").unwrap());
        for port in [2, 3] {
            assert!(matches!(samples[&address(port)].error, Some(Error::Unverified(_))));
        }
    }
}
