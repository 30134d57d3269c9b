//! The pane's options: which cluster to start or attach to, and with which credentials.

use std::{path::Path, sync::Arc, time::Duration};

use qd_core::{
    SourceId, WatchCell,
    supervise::{Backoff, Policy},
};
use qd_kit::{Field, FieldKind};
use qd_kv_external::etcd::{Attachment, Config, Session, Tls, User};
use qd_kv_serve::{EngineConfig, KvEngine, SessionOptions, is_network_address};
use qd_kv_view::{Observations, Writes};
use qd_mux::PaneSpec;
use qd_os::access::Access;
use qd_pane::{
    OpenContext, PaneTemplate, Refused, base_dir,
    choice::{Launch, Target},
    option, state_dir,
    view::refused,
};

use super::{clients, connection::Connector};
use crate::{engine::StoreEngine, local_etcd};

/// The default address. A fixed port could be that of an etcd or PD which is down, and keep it from starting.
const ANY_PORT: &str = "127.0.0.1:0";
/// The longest pause between attempts to start the session's store.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(4);
const MAX_PASSWORD_BYTES: usize = 1 << 20;
const CREDENTIAL_OPTIONS: [&str; 7] = [
    "ca",
    "cert",
    "key",
    "server-name",
    "user",
    "password-file",
    "password-env",
];

const CA: Field = Field::new("ca", FieldKind::Path, "CA certificate for TLS, for example ca.pem");
const CERT: Field = Field::new(
    "cert",
    FieldKind::Path,
    "Client certificate, for example me.pem (default: none)",
);
const KEY: Field = Field::new(
    "key",
    FieldKind::Path,
    "Private key of the client certificate, for example me.key",
);
pub(super) const TLS_FIELDS: &[Field] = &[CA, CERT, KEY];
const WRITE: Field = Field::new(
    "write",
    FieldKind::Choice(&["true", "false"]),
    "true enables writes (default: false)",
);

pub(super) const TEMPLATES: &[PaneTemplate] = &[
    PaneTemplate {
        name: "kv",
        description: "run a replicated key-value store in this session",
        fields: &[
            Field::new("nodes", FieldKind::Text, "Number of Raft nodes, 1 to 9 (default: 3)"),
            Field::new(
                "listen",
                FieldKind::Text,
                "Client address, for example 127.0.0.1:2379 (port 0 picks a free one)",
            )
            .initial(ANY_PORT),
            Field::new(
                "data",
                FieldKind::Path,
                "Data directory (default: in the session's state directory)",
            ),
        ],
    },
    PaneTemplate {
        name: "etcd",
        description: "attach to an etcd cluster",
        fields: &[
            Field::new(
                "etcd",
                FieldKind::Text,
                "Endpoints separated by commas, for example https://10.0.0.5:2379",
            )
            .required(),
            CA,
            CERT,
            KEY,
            Field::new(
                "user",
                FieldKind::Text,
                "User name, for example root (default: no authentication)",
            ),
            Field::new(
                "password-file",
                FieldKind::Path,
                "File that contains the user's password",
            ),
            WRITE,
        ],
    },
    PaneTemplate {
        name: "tikv",
        description: "attach to a TiKV cluster",
        fields: &[
            Field::new(
                "pd",
                FieldKind::Text,
                "PD endpoints separated by commas, for example 10.0.0.5:2379",
            )
            .required(),
            CA,
            CERT,
            KEY,
            WRITE,
        ],
    },
    crate::redis::pane::TEMPLATE,
];

pub(super) fn delimiter(spec: &PaneSpec) -> Result<u8, Refused> {
    let text = option(spec, "delimiter").unwrap_or("/");
    let [byte] = text.as_bytes() else {
        return Err(Refused(format!(
            "invalid `delimiter` value `{text}`: expected one character, such as / or :"
        )));
    };
    Ok(*byte)
}

fn user(spec: &PaneSpec, name: &str) -> Result<User, Refused> {
    // Layouts never contain the password itself.
    let password = match (option(spec, "password-env"), option(spec, "password-file")) {
        (Some(variable), None) => std::env::var(variable).map_err(|_| format!("`{variable}` is not set")),
        (None, Some(file)) => {
            let path = base_dir(spec).join(file);
            qd_os::input::read_text(&path, MAX_PASSWORD_BYTES).map_err(|error| format!("{}: {error}", path.display()))
        }
        _ => Err("set either `password-file` or `password-env`".to_owned()),
    };
    let password = password.map_err(|cause| Refused(format!("cannot read the password of `{name}`: {cause}")))?;
    Ok(User {
        name: name.to_owned(),
        password: password.trim_end_matches(['\r', '\n']).to_owned(),
    })
}

pub(crate) fn flag(spec: &PaneSpec, name: &str) -> Result<bool, Refused> {
    match option(spec, name) {
        None | Some("false" | "no" | "off") => Ok(false),
        Some("true" | "yes" | "on") => Ok(true),
        Some(other) => Err(Refused(format!(
            "invalid `{name}` value `{other}`: expected true or false"
        ))),
    }
}

/// Returns whether to connect with the local etcd's certificates. Named ones take precedence.
fn uses_local_certs(spec: &PaneSpec) -> Result<bool, Refused> {
    let is_plain = option(spec, "etcd").is_none_or(|endpoint| endpoint.starts_with("http:"));
    Ok(flag(spec, local_etcd::OPTION)? && !is_plain && option(spec, "ca").or(option(spec, "cert")).is_none())
}

/// Returns the configuration for attaching to an external cluster.
fn attach_config(spec: &PaneSpec, endpoints: &str) -> Result<Config, Refused> {
    let file = |key: &str| option(spec, key).map(|file| base_dir(spec).join(file));
    if file("cert").is_some() != file("key").is_some() {
        return Err(Refused("`cert` and `key` must be set together".to_owned()));
    }
    let writes = if flag(spec, "write")? { Writes::On } else { Writes::Off };
    let endpoints = endpoints
        .split([',', '\n', ' '])
        .map(str::trim)
        .filter(|endpoint| !endpoint.is_empty());
    Ok(Config {
        endpoints: endpoints.map(str::to_owned).collect(),
        tls: Tls {
            ca: file("ca"),
            identity: file("cert").zip(file("key")),
            name: option(spec, "server-name").map(str::to_owned),
        },
        user: option(spec, "user").map(|name| user(spec, name)).transpose()?,
        writes,
    })
}

/// Returns the configuration of a store in the session. Its default directory is `name` below `state`.
fn embedded_config(spec: &PaneSpec, state: Option<&Path>, name: &str) -> Result<EngineConfig, Refused> {
    if let Some(key) = ["etcd", "pd"].iter().find(|key| spec.args.contains_key(**key)) {
        return Err(Refused(format!("`{key}` is empty: expected the cluster's endpoints")));
    }
    if let Some(key) = CREDENTIAL_OPTIONS.iter().find(|key| option(spec, key).is_some()) {
        return Err(Refused(format!(
            "`{key}` needs `etcd` or `pd`; without them the pane runs a store of its own"
        )));
    }
    let text = option(spec, "nodes").unwrap_or("3");
    let Ok(nodes @ 1..=9) = text.parse() else {
        return Err(Refused(format!("invalid `nodes` value `{text}`: expected 1 to 9")));
    };
    let default_dir = || match state {
        Some(state) => state.join(name.replace(['/', '.'], "-")),
        None => state_dir(spec, "kv"),
    };
    Ok(EngineConfig {
        data: option(spec, "data").map_or_else(default_dir, |dir| base_dir(spec).join(dir)),
        nodes,
        listen: option(spec, "listen").unwrap_or(ANY_PORT).to_owned(),
    })
}

/// Returns whether the pane runs a store, rather than attaching to one.
pub(super) fn is_embedded(spec: &PaneSpec) -> bool {
    option(spec, "etcd").or(option(spec, "pd")).is_none()
}

/// Returns who may use the store. Fails for a network address without `allow`, since the store has no other login.
fn access(spec: &PaneSpec) -> Result<Access, Refused> {
    match (qd_pane::access::from_spec(spec)?, option(spec, "listen")) {
        (Some(chosen), _) => Ok(chosen),
        (None, Some(address)) if is_network_address(address).map_err(refused)? => Err(Refused(format!(
            "cannot listen on {address}: any client that reaches it could read, write and administer the store; \
             add `allow \"everyone\"` to accept that, or `allow \"owner\"`"
        ))),
        (None, _) => Ok(Access::Owner),
    }
}

/// Returns whether the pane may write to a store that it runs itself, which it may by default.
fn embedded_writes(spec: &PaneSpec) -> Result<Writes, Refused> {
    let is_read_only = option(spec, "write").is_some() && !flag(spec, "write")?;
    Ok(if is_read_only { Writes::Off } else { Writes::On })
}

/// Validates the options of a store in the session, without starting it.
fn check_config(spec: &PaneSpec) -> Result<(), Refused> {
    if is_embedded(spec) && !spec.args.contains_key("redis") {
        access(spec)?;
        embedded_writes(spec)?;
    }
    Ok(())
}

/// Validates a running pane before an upgrade. Release 0.3.0 admits every local user to a fixed port without `allow`,
/// and the upgrade must not cut them off.
pub(super) fn check_upgrade(spec: &PaneSpec) -> Result<(), Refused> {
    check_config(spec)?;
    let has_default_access = is_embedded(spec) && qd_pane::access::from_spec(spec)?.is_none();
    if let Some(address) = option(spec, "listen").filter(|_| has_default_access)
        && let Some(uid) = clients::other_user(address)
    {
        return Err(Refused(format!(
            "user {uid} is connected to {address}, which will admit only you; add `allow \"everyone\"` to keep it open"
        )));
    }
    Ok(())
}

fn source_name(spec: &PaneSpec) -> &str {
    spec.name.as_deref().unwrap_or("kv")
}

/// Attaches to the cluster that the options name.
pub(super) fn attach(connector: &Connector) -> Result<StoreEngine, Refused> {
    let (supervisor, spec) = (&connector.supervisor, &connector.spec);
    let source = SourceId::new(source_name(spec));
    let checked_config = |endpoints| -> Result<Config, Refused> {
        let (mut config, _runtime) = (attach_config(spec, endpoints)?, connector.runtime.enter());
        config.user = connector.login.clone().or(config.user);
        // Creating a client validates the endpoints and TLS files without connecting.
        Session::new(config.clone()).map_err(refused)?;
        Ok(config)
    };
    match (option(spec, "etcd"), option(spec, "pd")) {
        (Some(endpoints), None) => {
            let mut attachment = Attachment::default();
            attachment.tunnel = uses_local_certs(spec)?.then_some(qd_kv_external::etcd::LOCAL_TUNNEL);
            StoreEngine::etcd(supervisor, source, checked_config(endpoints)?, attachment)
        }
        (None, Some(_)) if option(spec, "user").is_some() => {
            Err("`user` is unsupported for TiKV: authenticate with `cert` and `key`".into())
        }
        (None, Some(endpoints)) => {
            let Config {
                endpoints, tls, writes, ..
            } = checked_config(endpoints)?;
            StoreEngine::tikv(
                supervisor,
                source,
                qd_kv_external::tikv::Config { endpoints, tls, writes },
            )
        }
        _ => Err("`etcd` and `pd` cannot be set together".into()),
    }
}

/// Starts a store in the session.
pub(super) fn start_embedded(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<StoreEngine, Refused> {
    check_config(spec)?;
    let observations = WatchCell::new(Observations::default());
    let session = SessionOptions::new(access(spec)?, embedded_writes(spec)?).with_observations(observations.clone());
    let name = source_name(spec);
    let config = embedded_config(spec, context.session.state.as_deref(), name)?;
    // A full or read-only disk may become writable at any time.
    let backoff = Backoff {
        cap: MAX_RESTART_DELAY,
        ..Backoff::default()
    };
    let policy = Policy {
        max_failures: None,
        backoff,
        ..Policy::default()
    };
    let run = move |config, cx| KvEngine::run_in_session(config, session.clone(), cx);
    let cluster = context.supervisor.start_with(SourceId::new(name), config, policy, run);
    Ok(StoreEngine::embedded(Arc::new(cluster.map_err(refused)?), observations))
}

/// Returns the row of a choice for a layout that names an etcd.
pub(super) fn configured_target(spec: &PaneSpec, _: &std::path::Path) -> Option<Target> {
    let endpoint = option(spec, "etcd")?;
    if uses_local_certs(spec) == Ok(true) {
        return Some(Target::new("etcd", endpoint, local_etcd::EFFECT, Launch::Configured));
    }
    // Nothing else names its credentials.
    if endpoint.starts_with("https:") && option(spec, "ca").or(option(spec, "cert")).is_none() {
        let form = Launch::Form("etcd", qd_pane::choice::options(&[("etcd", endpoint)]));
        return Some(Target::new("etcd", endpoint, "enter its certificates", form));
    }
    Some(Target::new("etcd", endpoint, "attach to it", Launch::Configured))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(args: &[(&str, &str)]) -> PaneSpec {
        PaneSpec {
            args: args.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
            cwd: Some("/etc".to_owned()),
            ..PaneSpec::default()
        }
    }

    #[test]
    fn loopback_is_private_unless_allow_opens_it() {
        use Access::{Everyone, Owner};
        let access = |args: &[(&str, &str)]| access(&spec(args)).unwrap();
        let named = ("listen", "127.0.0.1:2379");
        assert_eq!(access(&[]), Owner);
        assert_eq!(access(&[("listen", "127.0.0.1:0")]), Owner);
        assert_eq!(access(&[named]), Owner);
        assert_eq!(access(&[named, ("allow", "everyone")]), Everyone);
        assert_eq!(access(&[("allow", "everyone")]), Everyone);
    }

    #[test]
    fn a_network_address_needs_allow() {
        for address in ["0.0.0.0:0", "[::]:2379", "192.0.2.1:2379"] {
            let listen = ("listen", address);
            assert!(check_config(&spec(&[listen])).is_err(), "{address}");
            assert_eq!(access(&spec(&[listen, ("allow", "everyone")])), Ok(Access::Everyone));
        }
    }

    #[test]
    fn write_false_applies_to_the_panes_own_store() {
        assert_eq!(embedded_writes(&spec(&[])), Ok(Writes::On));
        assert_eq!(embedded_writes(&spec(&[("write", "false")])), Ok(Writes::Off));
    }

    #[test]
    fn options_are_parsed_and_validated() {
        let config = attach_config(&spec(&[("ca", "ca.pem")]), "http://a:1, b:2").unwrap();
        assert_eq!((config.endpoints.len(), config.writes), (2, Writes::Off));
        assert_eq!(config.tls.ca, Some("/etc/ca.pem".into()));
        assert_eq!(
            attach_config(&spec(&[("write", "true")]), "a").unwrap().writes,
            Writes::On
        );
        let config = embedded_config(&spec(&[("data", "kv")]), None, "kv").unwrap();
        assert_eq!((&*config.data, &*config.listen), (Path::new("/etc/kv"), "127.0.0.1:0"));
        for invalid in [("nodes", "0"), ("etcd", ""), ("pd", " "), ("ca", "ca.pem")] {
            assert!(embedded_config(&spec(&[invalid]), None, "kv").is_err(), "{invalid:?}");
        }
        for invalid in [("cert", "c"), ("user", "root"), ("write", "maybe")] {
            assert!(attach_config(&spec(&[invalid]), "a").is_err(), "{invalid:?}");
        }
    }
}
