//! Finds the services of this machine for the proxy and store panes. Nothing here opens a connection, but all of it can block.

mod database;
mod store;

use std::{path::PathBuf, sync::Arc};

use qd_host_model::{Process, Sample};
use qd_host_sampler::{Sampler, SamplerConfig};
use qd_inspect::ProcessDir;
use qd_pane::choice::{CHOOSE, Detector, Launch, Target, TargetFinder, options, test_root};
use qd_services::{ContainerNames, Server, ServiceFinder, ServiceKind, Services};

pub(crate) use database::{DATABASE_KIND, is_hidden_database};
pub(crate) use store::store_pane;

const REDIS_PROGRAMS: [&str; 4] = ["redis-server", "redis-sentinel", "valkey-server", "valkey-sentinel"];

pub(crate) const LISTENERS: TargetFinder =
    TargetFinder::new("proxy", |_| servers(&sample()).iter().flat_map(listeners).collect());
pub(crate) const STORES: TargetFinder = TargetFinder::new("kv", |_| stores(&sample()));
pub(crate) const ETCD: Detector = Detector::new("kv", etcd_options);

fn own_sample(config: SamplerConfig) -> Arc<Sample> {
    Arc::new(Sampler::new(config).sample_once())
}

pub(crate) fn sample() -> Arc<Sample> {
    let config = SamplerConfig {
        systemctl: None,
        ..SamplerConfig::default()
    };
    qd_watch::root_sample().unwrap_or_else(|| own_sample(config))
}

/// Returns a sample that also has the units without a process, such as failed ones.
pub(crate) fn sample_with_units() -> Arc<Sample> {
    qd_watch::root_sample().unwrap_or_else(|| own_sample(SamplerConfig::default()))
}

/// Returns whether a process counts as part of the machine. This session does not.
pub(crate) fn is_listed(pid: Option<u32>) -> bool {
    let is_below = |root: PathBuf| {
        pid.and_then(qd_pane::process_cwd)
            .is_some_and(|cwd| cwd.starts_with(root))
    };
    pid != Some(std::process::id()) && test_root().is_none_or(is_below)
}

/// Returns the services of a sample, without their work and problems.
pub(crate) fn services(sample: &Sample) -> Services {
    finder(sample).list()
}

fn finder(sample: &Sample) -> ServiceFinder<'_> {
    let mut names = ContainerNames::default();
    if test_root().is_none() {
        names.update(sample);
    }
    ServiceFinder::new(sample).with_container_names(move |id| names.get(id))
}

/// A listening process with the name of its service.
struct NamedServer {
    name: String,
    server: Server,
}

/// Returns the recognised servers first, and then by port.
fn servers(sample: &Sample) -> Vec<NamedServer> {
    let mut all = Vec::new();
    for service in services(sample) {
        let name = service.name().to_owned();
        all.extend(service.servers.into_iter().map(|server| NamedServer {
            name: name.clone(),
            server,
        }));
    }
    all.retain(|named| is_listed(named.server.process.map(|id| id.pid)));
    all.sort_by_cached_key(|NamedServer { server, .. }| (server.kind, server.ports().first().copied(), server.process));
    all
}

fn etcd_options() -> Option<Vec<(String, String)>> {
    // Most machines have no etcd, and reading the names costs far less than a sample.
    let is_etcd = |pid: u32| ProcessDir::new(pid).read("comm").is_ok_and(|name| name == b"etcd\n");
    qd_inspect::pids().into_iter().any(is_etcd).then_some(())?;
    let servers = servers(&sample())
        .into_iter()
        .map(|named| named.server)
        .filter(|service| service.kind == ServiceKind::Etcd);
    let endpoints =
        Vec::from_iter(servers.filter_map(|service| Some((needs_client_certificate(&service), service.endpoint?))));
    let (needs_certificate, first) = endpoints.first()?;
    let mut options = vec![("etcd".to_owned(), first.clone())];
    options.extend(needs_certificate.then(|| ("local-certs".to_owned(), "true".to_owned())));
    // The user has to pick one of several, or to name the certificates.
    if endpoints.len() > 1 || first.starts_with("https:") {
        options.push((CHOOSE.to_owned(), "true".to_owned()));
    }
    Some(options)
}

fn listeners(NamedServer { name, server: service }: &NamedServer) -> Vec<Target> {
    /// The ports of TLS and of common databases. Without root, a port may be all that is known of a service.
    const NON_HTTP_PORTS: [u16; 7] = [443, 3306, 5432, 6379, 8443, 11211, 27017];
    let is_wanted = |port: u16| match service.kind {
        ServiceKind::Http | ServiceKind::Database => true,
        // This leaves out SSH, DNS, mail and the like, and the client and peer ports of an etcd.
        ServiceKind::Other => port >= 1024 && ![2379, 2380].contains(&port) || [80, 443].contains(&port),
        _ => false,
    };
    let target = |address: std::net::SocketAddr| {
        let (port, to) = (address.port(), address.to_string());
        let (effect, mode) = if service.kind == ServiceKind::Database || NON_HTTP_PORTS.contains(&port) {
            ("put a TCP proxy in front", "opaque")
        } else {
            ("put an HTTP proxy in front", "reverse")
        };
        let launch = Launch::Options(options(&[("to", &to), ("mode", mode)]));
        Target::new(name, &to, effect, launch)
    };
    let addresses = service.tcp_addresses().into_iter();
    Vec::from_iter(addresses.filter(|address| is_wanted(address.port())).map(target))
}

fn stores(sample: &Sample) -> Vec<Target> {
    let target = |NamedServer { name, server }: &NamedServer| {
        let mut target = cluster(name, server).or_else(|| redis(name, server, sample))?;
        let process = server.process.and_then(|id| sample.process(id));
        target
            .facts
            .extend(process.map(|process| ("process", process_text(process))));
        Some(target)
    };
    let mut rows = Vec::from_iter(servers(sample).iter().filter_map(target));
    rows.extend(database::rows(sample));
    rows
}

fn process_text(process: &Process) -> String {
    let user = process.info.user.as_ref().map(|user| format!(" of {user}"));
    let memory = qd_core::Bytes(process.rss);
    format!("pid {}{}, {memory} in memory", process.id.pid, user.unwrap_or_default())
}

/// Returns the row for a Redis, Valkey or Sentinel, also behind the standard port of a container.
fn redis(name: &str, service: &Server, sample: &Sample) -> Option<Target> {
    // The cluster bus has a higher port.
    let address = service.tcp_addresses().first().copied();
    let port = address.map(|address| format!(":{}", address.port()));
    let title = |process: &Process| process.info.command.as_deref().unwrap_or_default().join(" ");
    // Without root the owner of a socket is hidden, but a server has its port in its title.
    let is_owner = |process: &&Arc<Process>| match (service.process, &port) {
        (Some(id), _) => id == process.id,
        (None, Some(port)) => title(process).split(' ').any(|word| word.ends_with(port)),
        (None, None) => false,
    };
    let mut servers = sample
        .processes
        .iter()
        .filter(|it| REDIS_PROGRAMS.contains(&it.info.name.as_str()));
    let name = match servers.find(is_owner) {
        Some(server) => {
            let title = title(server);
            // The model knows a server with a hidden socket only by its port.
            let name = service.process.map_or(server.info.display_name(), |_| name);
            let mode = ["cluster", "sentinel"]
                .into_iter()
                .find(|mode| title.contains(&format!("[{mode}]")) && !name.contains(mode));
            mode.map_or_else(|| name.to_owned(), |mode| format!("{name} ({mode})"))
        }
        None if address?.port() == 6379 => name.to_owned(),
        None => return None,
    };
    let mut sockets = service.listeners.iter().filter(|socket| socket.namespace.is_none());
    let location = address
        .map(|it| it.to_string())
        .or_else(|| sockets.find_map(|it| it.path.clone()))?;
    let launch = Launch::Options(options(&[("redis", &location)]));
    Some(Target::new(&name, &location, "attach to it, read-only", launch))
}

/// Returns whether an etcd's flags name a CA for its clients, as kubeadm's do.
fn needs_client_certificate(etcd: &Server) -> bool {
    let command = etcd
        .process
        .map(|id| ProcessDir::new(id.pid).command())
        .unwrap_or_default();
    etcd.endpoint.as_ref().is_some_and(|url| url.starts_with("https:"))
        && command.iter().any(|word| word.contains("--trusted-ca-file"))
}

fn cluster(name: &str, service: &Server) -> Option<Target> {
    let endpoint = service.endpoint.as_deref()?;
    match service.kind {
        ServiceKind::Etcd if needs_client_certificate(service) => {
            let launch = Launch::Options(options(&[("etcd", endpoint), ("local-certs", "true")]));
            Some(Target::new(name, endpoint, "use its certificates, as root", launch))
        }
        ServiceKind::Etcd => Some(store(name, "etcd", "etcd", endpoint)),
        ServiceKind::Pd | ServiceKind::Tikv => Some(store(name, "tikv", "pd", endpoint)),
        _ => None,
    }
}

/// Returns the row for a store. `option` is the field of `template` that takes the endpoint.
fn store(name: &str, template: &'static str, option: &str, endpoint: &str) -> Target {
    let options = options(&[(option, endpoint)]);
    if endpoint.starts_with("https:") {
        let form = Launch::Form(template, options);
        Target::new(name, endpoint, "enter its certificates", form)
    } else {
        Target::new(name, endpoint, "attach to it, read-only", Launch::Options(options))
    }
}
