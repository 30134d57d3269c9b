//! Finds the etcd servers that are members of one cluster, from their settings. No server is contacted.

use std::collections::{BTreeSet, HashMap};

use qd_diagnosis::Entity;
use qd_host_model::{Process, Sample};
use qd_inspect::files::join;

use crate::{
    Service, ServiceKind,
    servers::flag,
    settings::{Launch, setting_lines},
};

/// The settings with which an etcd server joins its cluster.
struct Member {
    entity: Entity,
    name: String,
    token: Option<String>,
    /// The entries `NAME=URL` of `initial-cluster`. A member that was added later has other ones than the first.
    peers: BTreeSet<String>,
}

impl Member {
    fn read(sample: &Sample, entity: &Entity, process: &Process) -> Option<Self> {
        let settings = EtcdSettings::read(sample, process);
        let peers = settings.get("initial-cluster")?.split(',').map(str::trim);
        Some(Self {
            entity: entity.clone(),
            name: settings.get("name").unwrap_or("default").to_owned(),
            token: settings.get("initial-cluster-token").map(str::to_owned),
            peers: peers.filter(|peer| peer.contains('=')).map(str::to_owned).collect(),
        })
    }

    fn is_peer_of(&self, other: &Self) -> bool {
        // A member that joins later needs no token.
        let tokens = self.token.as_ref().zip(other.token.as_ref());
        tokens.is_none_or(|(own, other)| own == other) && !self.peers.is_disjoint(&other.peers)
    }
}

/// The sources of an etcd server's settings.
struct EtcdSettings<'a> {
    command: &'a [String],
    environment: String,
    /// The text of its configuration file, which is empty if that cannot be read.
    file: Option<String>,
}

impl<'a> EtcdSettings<'a> {
    fn read(sample: &Sample, process: &'a Process) -> Self {
        let launch = Launch::from_process(process, process.id.pid);
        let mut settings = Self {
            command: process.info.command.as_deref().unwrap_or_default(),
            environment: launch.environment.clone(),
            file: None,
        };
        if let Some(path) = settings.get("config-file").map(|path| join(&launch.directory, path)) {
            let text = settings.file.insert(String::new());
            launch.reader(sample).read(&path, &mut |_, own| own.clone_into(text));
        }
        settings
    }

    /// Returns a setting. With a configuration file, etcd ignores its flags and its environment.
    fn get(&self, name: &str) -> Option<&str> {
        if let Some(text) = &self.file {
            let value = setting_lines(text).find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(':'))?;
            return Some(value.trim().trim_matches(['"', '\''])).filter(|value| !value.is_empty());
        }
        let variable = format!("ETCD_{}=", name.to_uppercase().replace('-', "_"));
        flag(self.command, name).or_else(|| self.environment.lines().find_map(|line| line.strip_prefix(&variable)))
    }
}

/// Reads the ports on which an etcd server is set to listen. Any other process has none. This can block.
#[must_use]
pub fn read_etcd_ports(sample: &Sample, process: &Process) -> Vec<u16> {
    if ServiceKind::from_process(&process.info, false) != ServiceKind::Etcd {
        return Vec::new();
    }
    let settings = EtcdSettings::read(sample, process);
    let lists = ["listen-client-urls", "listen-peer-urls", "listen-metrics-urls"].map(|name| settings.get(name));
    let urls = lists.into_iter().flatten().flat_map(|list| list.split(','));
    urls.filter_map(|url| url.rsplit_once(':')?.1.parse().ok()).collect()
}

fn group(members: Vec<Member>) -> HashMap<Entity, String> {
    let mut clusters = Vec::<Vec<Member>>::new();
    for member in members {
        let has_peer = |cluster: &mut Vec<Member>| cluster.iter().any(|other| other.is_peer_of(&member));
        let mut joined = Vec::from_iter(clusters.extract_if(.., has_peer).flatten());
        joined.push(member);
        clusters.push(joined);
    }
    let mut keys = HashMap::new();
    for cluster in clusters {
        // Two copies of a Compose project have the same settings, and only a repeated name reveals them.
        let names = BTreeSet::from_iter(cluster.iter().map(|member| &member.name));
        let tokens = BTreeSet::from_iter(cluster.iter().filter_map(|member| member.token.as_ref()));
        if names.len() == cluster.len() && tokens.len() <= 1 {
            let peer = cluster.iter().filter_map(|member| member.peers.first()).min();
            let key = Vec::from_iter(peer.into_iter().chain(tokens).map(String::as_str)).join(" ");
            keys.extend(cluster.iter().map(|member| (member.entity.clone(), key.clone())));
        }
    }
    keys
}

/// Reads which services are members of an etcd cluster, and returns a key that the members of one cluster share.
///
/// A server is left out if its settings are hidden, name no peers, or fit several clusters. This can block.
#[must_use]
pub fn read_clusters(sample: &Sample, services: &[Service]) -> HashMap<Entity, String> {
    let member = |service: &Service| {
        let server = service
            .servers
            .first()
            .filter(|server| server.kind == ServiceKind::Etcd)?;
        Member::read(sample, &service.entity, sample.process(server.process?)?)
    };
    group(
        services
            .iter()
            .filter_map(member)
            .filter(|member| !member.peers.is_empty())
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use qd_diagnosis::EntityKind;

    use super::*;

    /// Returns the key of each member, which is given by its name, its token and its peers' names.
    fn keys(members: &[(&str, Option<&str>, &str)]) -> Vec<Option<String>> {
        let entity = |index: usize| Entity::new(EntityKind::Unit, format!("etcd{index}"));
        let member = |(index, (name, token, peers)): (usize, &(&str, Option<&str>, &str))| Member {
            entity: entity(index),
            name: (*name).to_owned(),
            token: token.map(str::to_owned),
            peers: peers.split(' ').map(str::to_owned).collect(),
        };
        let mut keys = group(members.iter().enumerate().map(member).collect());
        (0..members.len()).map(|index| keys.remove(&entity(index))).collect()
    }

    #[test]
    fn a_later_member_joins_its_cluster_and_other_clusters_stay_apart() {
        let found = keys(&[
            ("a", Some("t"), "a b"),
            ("x", None, "x y"),
            ("d", None, "c d"),
            ("c", None, "a b c"),
        ]);
        assert_eq!(found, ["a t", "x", "a t", "a t"].map(|key| Some(key.to_owned())));
        let found = keys(&[("a", Some("t"), "a b"), ("b", Some("u"), "a b")]);
        assert_ne!(found[0], found[1]);
    }

    #[test]
    fn copies_of_a_cluster_are_not_grouped() {
        let found = keys(&[("a", None, "a b"), ("b", None, "a b"), ("a", None, "a b")]);
        assert_eq!(found, [None, None, None]);
    }

    #[test]
    fn a_file_replaces_the_flags_and_the_environment() {
        let command = ["etcd", "--initial-cluster-state=new", "--name", "flag"].map(str::to_owned);
        let mut settings = EtcdSettings {
            command: &command,
            environment: "ETCD_INITIAL_CLUSTER_TOKEN=t\nETCD_INITIAL_CLUSTER=a=x".to_owned(),
            file: None,
        };
        let names = ["name", "initial-cluster", "initial-cluster-token"];
        assert_eq!(
            names.map(|name| settings.get(name)),
            [Some("flag"), Some("a=x"), Some("t")]
        );
        settings.file = Some("# name: old\ninitial-cluster-token:\ninitial-cluster: 'b=y'\n".to_owned());
        assert_eq!(names.map(|name| settings.get(name)), [None, Some("b=y"), None]);
    }
}
