//! The rows of a choice: the layout's own settings, what is found on this machine, and forms for anything else.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

#[cfg(feature = "host")]
use qd_host_discovery::{Service, ServiceKind};
use qd_mux::PaneSpec;

use super::SAMPLE;
use crate::kind::option;

/// The effect of choosing a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Launch {
    /// Starts the pane as the layout describes it.
    Configured,
    /// Starts it with these options instead.
    Options(BTreeMap<String, String>),
    /// Opens the form of the template with this name, with some fields filled in.
    Form(&'static str, BTreeMap<String, String>),
    /// Runs a command in the pane's place.
    Command(Box<PaneSpec>),
}

/// Something that a pane can be used on.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) name: String,
    pub(super) location: String,
    pub(super) effect: &'static str,
    pub(super) launch: Launch,
}

impl Target {
    fn new(name: &str, location: &str, effect: &'static str, launch: Launch) -> Self {
        Self {
            name: name.to_owned(),
            location: location.to_owned(),
            effect,
            launch,
        }
    }
}

/// The texts of one kind's choice.
pub(super) struct Wording {
    /// The object of "choose" in the title.
    pub(super) subject: &'static str,
    /// The status when discovery finds nothing.
    pub(super) none_found: &'static str,
    /// Lines below the table, of at most 74 columns.
    pub(super) notes: &'static [&'static str],
    sample: &'static str,
    /// The name and template of each row that opens a form.
    forms: &'static [(&'static str, &'static str)],
}

impl Wording {
    pub(super) fn for_kind(kind: &str) -> Self {
        let plain = Self {
            subject: "its settings",
            none_found: "",
            notes: &[],
            sample: "start the sample",
            forms: &[],
        };
        match kind {
            "proxy" => Self {
                subject: "a listener",
                none_found: "No listener was found on this machine.",
                notes: &["The proxy takes a free local port and shows what you send to that port."],
                sample: "proxy this session's metrics",
                forms: &[("other address\u{2026}", "proxy")],
            },
            "kv" => Self {
                subject: "a store",
                none_found: "No etcd or TiKV was found on this machine.",
                sample: "start 3 nodes in this session",
                forms: &[("other etcd\u{2026}", "etcd"), ("other TiKV\u{2026}", "tikv")],
                ..plain
            },
            "vm" => Self {
                subject: "a guest",
                none_found: if cfg!(feature = "container") {
                    "No image is stored. `qd image pull IMAGE` adds one."
                } else {
                    ""
                },
                sample: "boot the built-in demo guest",
                forms: &[("your own kernel\u{2026}", "vm from a kernel")],
                ..plain
            },
            "search" => Self {
                subject: "a directory",
                forms: &[("other directory\u{2026}", "search files")],
                ..plain
            },
            _ => plain,
        }
    }

    pub(super) fn form_targets(&self) -> impl Iterator<Item = Target> + use<> {
        let forms = self.forms.iter();
        forms.map(|&(name, template)| Target::new(name, "", "enter its settings", Launch::Form(template, options(&[]))))
    }
}

fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    owned.collect()
}

/// Returns the row for the layout's own settings.
pub(super) fn configured(spec: &PaneSpec, cwd: &Path) -> Target {
    let (name, location, effect) = match spec.kind.as_str() {
        kind if option(spec, SAMPLE) == Some("true") => ("sample", "built in".into(), Wording::for_kind(kind).sample),
        "search" if option(spec, "path").is_none() => ("working directory", cwd.to_string_lossy(), SEARCH),
        "kv" if let Some(endpoint) = option(spec, "etcd") => {
            // Nothing else names its credentials.
            if endpoint.starts_with("https:") && option(spec, "ca").or(option(spec, "cert")).is_none() {
                return store("etcd", "etcd", endpoint);
            }
            ("etcd", endpoint.into(), "attach to it")
        }
        _ => ("as configured", "in the layout".into(), "start it"),
    };
    Target::new(name, &location, effect, Launch::Configured)
}

const SEARCH: &str = "search its files";

/// Returns what this machine has for a kind of pane. It blocks, but opens no connection.
pub(super) fn discover(kind: &str, shell_dir: Option<PathBuf>) -> Vec<Target> {
    match kind {
        #[cfg(feature = "host")]
        "proxy" => crate::machine::services().iter().flat_map(listeners).collect(),
        #[cfg(feature = "host")]
        "kv" => crate::machine::services().iter().filter_map(cluster).collect(),
        #[cfg(feature = "container")]
        "vm" => crate::machine::images().iter().map(|name| image(name)).collect(),
        "search" => directories(shell_dir),
        _ => Vec::new(),
    }
}

fn directories(shell_dir: Option<PathBuf>) -> Vec<Target> {
    let all = [
        ("shell's directory", shell_dir),
        ("configuration", Some("/etc".into())),
        ("logs", Some("/var/log".into())),
        ("home", std::env::home_dir()),
    ];
    let target = |(name, dir): (&str, Option<PathBuf>)| {
        let dir = dir.filter(|dir| dir.is_dir())?;
        let path = dir.to_str()?;
        Some(Target::new(
            name,
            path,
            SEARCH,
            Launch::Options(options(&[("path", path)])),
        ))
    };
    all.into_iter().filter_map(target).collect()
}

#[cfg(feature = "host")]
fn listeners(service: &Service) -> Vec<Target> {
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
        let name = service.name.clone().unwrap_or_else(|| format!("port {port}"));
        let (effect, mode) = if service.kind == ServiceKind::Database || NON_HTTP_PORTS.contains(&port) {
            ("put a TCP proxy in front", "opaque")
        } else {
            ("put an HTTP proxy in front", "reverse")
        };
        Target::new(
            &name,
            &to,
            effect,
            Launch::Options(options(&[("to", &to), ("mode", mode)])),
        )
    };
    let addresses = service.tcp_addresses().into_iter();
    addresses
        .filter(|address| is_wanted(address.port()))
        .map(target)
        .collect()
}

#[cfg(feature = "host")]
fn cluster(service: &Service) -> Option<Target> {
    let endpoint = service.endpoint.as_deref()?;
    match service.kind {
        ServiceKind::Etcd => Some(store("etcd", "etcd", endpoint)),
        ServiceKind::Pd | ServiceKind::Tikv => Some(store("tikv", "pd", endpoint)),
        _ => None,
    }
}

/// Returns the row for a store. `option` is the field of `template` that takes the endpoint.
fn store(template: &'static str, option: &str, endpoint: &str) -> Target {
    let options = options(&[(option, endpoint)]);
    if endpoint.starts_with("https:") {
        Target::new(
            template,
            endpoint,
            "enter its certificates",
            Launch::Form(template, options),
        )
    } else {
        Target::new(template, endpoint, "attach to it, read-only", Launch::Options(options))
    }
}

#[cfg(feature = "container")]
fn image(reference: &str) -> Target {
    let name = reference.rsplit('/').next().unwrap_or(reference);
    let image = format!("--image={reference}");
    let words = ["vm", "run", "--headless", "--pull=never", &image].map(str::to_owned);
    let spec = PaneSpec {
        name: Some(format!("vm \u{25b8} {name}")),
        ..PaneSpec::command(std::iter::once(crate::container::executable()).chain(words).collect())
    };
    let launch = Launch::Command(Box::new(spec));
    Target::new(name, reference, "boot it with this host's kernel", launch)
}
