//! The options of both modes.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{Resources, RunnerConfig};

use crate::kubelet::Error;

/// The common name of the certificate that kubeadm gives the API server for requests to kubelets.
const KUBEADM_CLIENT: &str = "kube-apiserver-kubelet-client";

/// The configuration of a [`PodHost`](crate::kubelet::PodHost).
#[derive(Debug, Clone)]
pub struct HostConfig {
    pub(crate) files: Vec<PathBuf>,
    pub(crate) node: Option<NodeConfig>,
    allow_network: bool,
    allowed_host_paths: Vec<PathBuf>,
    plain_http: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct NodeConfig {
    pub(crate) kubeconfig: PathBuf,
    pub(crate) context: Option<String>,
    pub(crate) name: Option<String>,
    /// The parent of the nodes' state directories.
    pub(crate) state_dir: PathBuf,
    pub(crate) listen: SocketAddr,
    pub(crate) ip: IpAddr,
    /// The files of the serving certificate and its key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    pub(crate) client_ca: Option<PathBuf>,
    pub(crate) allowed_clients: Vec<String>,
    /// Whether the Node has the taints that keep Linux pods away.
    pub(crate) is_tainted: bool,
}

impl HostConfig {
    /// Parses the options of a `pod` pane, without any I/O. A list has one value per line, and paths are relative to
    /// `base`. A node keeps its files in a subdirectory of `state_dir`.
    pub fn from_options(options: &BTreeMap<String, String>, base: &Path, state_dir: &Path) -> Result<Self, Error> {
        let list = |key: &str| {
            let lines = options
                .get(key)
                .into_iter()
                .flat_map(|value| value.lines().map(str::trim));
            Vec::from_iter(lines.filter(|line| !line.is_empty()).map(str::to_owned))
        };
        let text = |key: &str| list(key).pop();
        let paths = |key: &str| Vec::from_iter(list(key).iter().map(|path| base.join(qd_os::path::expand(path))));
        let invalid = |key: &str, expected: &str| {
            Error::Config(format!(
                "invalid {key} `{}`: expected {expected}",
                text(key).unwrap_or_default()
            ))
        };
        let flag = |key: &str| text(key).map_or(Ok(false), |v| v.parse().map_err(|_| invalid(key, "true or false")));
        let refuse = |reason: &str| Err(Error::Config(reason.to_owned()));
        let mut config = HostConfig {
            files: paths("file"),
            node: None,
            allow_network: flag("allow-network")?,
            allowed_host_paths: paths("allow-host-path"),
            plain_http: flag("plain-http")?,
        };
        let kubeconfig = match (paths("kubeconfig").pop(), config.files.is_empty()) {
            (Some(kubeconfig), true) => kubeconfig,
            (None, false) => return Ok(config),
            _ => return refuse("a pod pane needs either `file`, for manifests, or `kubeconfig`, to join a cluster"),
        };
        let listen = text("listen").unwrap_or_else(|| "127.0.0.1:0".to_owned());
        let listen: SocketAddr = listen.parse().map_err(|_| invalid("listen", "IP:PORT"))?;
        let ip = text("node-ip").map_or(Ok(listen.ip()), |ip| {
            ip.parse().map_err(|_| invalid("node-ip", "an IP address"))
        })?;
        if ip.is_unspecified() {
            return refuse("--node-ip must name the address at which the API server reaches this node");
        }
        let identity = match (paths("tls-cert").pop(), paths("tls-key").pop()) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return refuse("--tls-cert and --tls-key must be given together"),
        };
        let clients = list("allow-client");
        config.node = Some(NodeConfig {
            kubeconfig,
            context: text("context"),
            name: text("node-name"),
            state_dir: base.join(state_dir),
            listen,
            ip,
            identity,
            is_tainted: !flag("no-taint")?,
            client_ca: paths("client-ca").pop(),
            allowed_clients: if clients.is_empty() {
                vec![KUBEADM_CLIENT.to_owned()]
            } else {
                clients
            },
        });
        Ok(config)
    }

    /// Returns the manifests, of which a node has none.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    pub(crate) fn runner(&self, resources: Arc<dyn Resources>) -> RunnerConfig {
        RunnerConfig {
            allow_network: self.allow_network,
            allowed_host_paths: self.allowed_host_paths.clone(),
            plain_http: self.plain_http,
            ..RunnerConfig::new(resources)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(options: &str) -> Result<HostConfig, String> {
        let pairs = options.split(' ').filter_map(|pair| pair.split_once('='));
        let options = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        HostConfig::from_options(&options, Path::new("/base"), Path::new("/state")).map_err(|error| error.to_string())
    }

    #[test]
    fn a_node_has_safe_defaults() {
        let config = parse("kubeconfig=k").unwrap();
        assert!(!config.allow_network && !config.plain_http && config.allowed_host_paths.is_empty());
        let node = config.node.unwrap();
        assert_eq!((&*node.kubeconfig, node.ip), (Path::new("/base/k"), node.listen.ip()));
        assert!(node.ip.is_loopback() && node.is_tainted);
        assert_eq!(node.allowed_clients, [KUBEADM_CLIENT]);
    }

    #[test]
    fn lists_have_one_value_per_line() {
        assert_eq!(
            parse("file=a\n/b\n").unwrap().files(),
            ["/base/a", "/b"].map(PathBuf::from)
        );
    }

    #[test]
    fn invalid_options_are_named() {
        for (options, expected) in [
            ("", "either `file`"),
            ("file=a kubeconfig=k", "either `file`"),
            ("file=a allow-network=maybe", "invalid allow-network `maybe`"),
            ("kubeconfig=k listen=10250", "invalid listen `10250`"),
            ("kubeconfig=k listen=0.0.0.0:10250", "--node-ip"),
            ("kubeconfig=k tls-key=key", "--tls-cert"),
        ] {
            let error = parse(options).unwrap_err();
            assert!(error.contains(expected), "{options}: {error}");
        }
    }
}
