//! What a layout says of a KV pane: which cluster, and who asks it.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use qd_core::{
    SourceId, Supervisor,
    supervise::{Backoff, Policy, SupervisorError},
};
use qd_kv_etcd::{Config, EtcdEngine, Tls, User};
use qd_kv_serve::{EngineConfig, KvEngine, SessionOptions};
use qd_kv_tikv::TikvEngine;
use qd_kv_view::{Cluster, Writes};
use qd_mux::PaneSpec;
use qd_os::access::Access;

use crate::{Refused, state::state_dir};

/// The address in the default layout, also in saved sessions. It does not count as chosen by the user.
const ANY_PORT: &str = "127.0.0.1:0";
/// The longest pause between attempts to start the session's store.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(4);
const MAX_PASSWORD_BYTES: usize = 1 << 20;

/// A word of the layout; an empty one is none.
pub(super) fn word<'s>(spec: &'s PaneSpec, key: &str) -> Option<&'s str> {
    spec.args.get(key).map(|v| v.trim()).filter(|v| !v.is_empty())
}

/// What it says of somebody else's cluster.
fn attachment(spec: &PaneSpec, endpoints: &str) -> Result<Config, Refused> {
    let base = spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default();
    let file = |key: &str| word(spec, key).map(|f| base.join(f));
    let identity = match (file("cert"), file("key")) {
        (Some(cert), Some(key)) => Some((cert, key)),
        (None, None) => None,
        _ => return Err(Refused("a kv pane has both `cert` and `key`, or neither".to_owned())),
    };
    let user = match word(spec, "user") {
        None => None,
        Some(name) => {
            // A layout is no place for a password.
            let password = match (word(spec, "password-env"), file("password-file")) {
                (Some(var), None) => std::env::var(var)
                    .map_err(|_| Refused(format!("`{var}` is not set; the password of `{name}` should be in it")))?,
                (None, Some(path)) => {
                    let text = qd_os::input::read_text(&path, MAX_PASSWORD_BYTES);
                    text.map_err(|e| Refused(format!("{}: {e}", path.display())))?
                }
                _ => {
                    return Err(Refused(format!(
                        "the password of `{name}` is missing: `password-file \"…\"` or `password-env \"…\"`"
                    )));
                }
            };
            Some(User {
                name: name.to_owned(),
                password: password.trim_end_matches(['\r', '\n']).to_owned(),
            })
        }
    };
    let writes = match word(spec, "write") {
        None | Some("false" | "no" | "off") => Writes::Off,
        Some("true" | "yes" | "on") => Writes::On,
        Some(other) => return Err(Refused(format!("`write` is true or false, not `{other}`"))),
    };
    let endpoints = endpoints
        .split([',', '\n', ' '])
        .map(str::trim)
        .filter(|e| !e.is_empty());
    Ok(Config {
        endpoints: endpoints.map(str::to_owned).collect(),
        tls: Tls {
            ca: file("ca"),
            identity,
            name: word(spec, "server-name").map(str::to_owned),
        },
        user,
        writes,
    })
}

/// What it says of the session's own cluster, which keeps everything below `state` under the pane's name.
fn own(state: Option<&Path>, spec: &PaneSpec) -> Result<EngineConfig, Refused> {
    let base = spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default();
    let nodes = match word(spec, "nodes").map(str::parse) {
        None => 3,
        Some(Ok(n @ 1..=9)) => n,
        Some(_) => return Err(Refused("a kv pane has 1 to 9 `nodes`".to_owned())),
    };
    let name = spec.name.as_deref().unwrap_or("kv").replace(['/', '.'], "-");
    // Two sessions cannot have one cluster.
    let usual = || state.map_or_else(|| state_dir(spec, "kv"), |s| s.join(name));
    Ok(EngineConfig {
        data: word(spec, "data").map_or_else(usual, |d| base.join(d)),
        nodes,
        listen: word(spec, "listen").unwrap_or("127.0.0.1:2379").to_owned(),
    })
}

/// Returns whether the pane runs a store, rather than attaching to one.
pub(super) fn is_embedded(spec: &PaneSpec) -> bool {
    word(spec, "etcd").or(word(spec, "pd")).is_none()
}

/// Returns who may use the store at its configured address, and who at the fallback port.
fn access(spec: &PaneSpec) -> Result<(Access, Access), Refused> {
    Ok(match (crate::access::from_spec(spec)?, word(spec, "listen")) {
        (Some(chosen), _) => (chosen, chosen),
        (None, None | Some(ANY_PORT)) => (Access::Owner, Access::Owner),
        (None, Some(_)) => (Access::Everyone, Access::Owner),
    })
}

/// Attaches to the cluster that a layout names, or starts the session's own.
///
/// # Errors
/// What is wrong with what it says.
pub(super) fn open(
    supervisor: &Supervisor,
    state: Option<&Path>,
    spec: &PaneSpec,
) -> Result<Box<dyn Cluster>, Refused> {
    let source = SourceId::new(spec.name.as_deref().unwrap_or("kv"));
    let refused = |e: SupervisorError| Refused(e.to_string());
    Ok(match (word(spec, "etcd"), word(spec, "pd")) {
        (Some(_), Some(_)) => return Err(Refused("a kv pane has `etcd` or `pd`, not both".to_owned())),
        (None, Some(endpoints)) => {
            let Config {
                endpoints,
                tls,
                writes,
                user: None,
            } = attachment(spec, endpoints)?
            else {
                return Err(Refused(
                    "TiKV has no users; it knows clients by `cert` and `key`".to_owned(),
                ));
            };
            let handle = supervisor.start::<TikvEngine>(
                source,
                qd_kv_tikv::Config { endpoints, tls, writes },
                Policy::default(),
            );
            Box::new(handle.map_err(refused)?)
        }
        (Some(endpoints), None) => {
            let config = attachment(spec, endpoints)?;
            let handle = supervisor.start::<EtcdEngine>(source, config, Policy::default());
            Box::new(handle.map_err(refused)?)
        }
        (None, None) => {
            let (access, fallback_access) = access(spec)?;
            let session = SessionOptions::new(access, fallback_access);
            // A full or read-only disk may become writable at any time.
            let policy = Policy {
                max_failures: None,
                backoff: Backoff {
                    cap: MAX_RESTART_DELAY,
                    ..Backoff::default()
                },
                ..Policy::default()
            };
            let run = move |config, cx| KvEngine::run_in_session(config, session.clone(), cx);
            let handle = supervisor.start_with(source, own(state, spec)?, policy, run);
            Box::new(handle.map_err(refused)?)
        }
    })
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
    fn only_a_named_address_is_open() {
        use Access::{Everyone, Owner};
        let access = |args: &[(&str, &str)]| access(&spec(args)).unwrap();
        let named = ("listen", "127.0.0.1:2379");
        assert_eq!(access(&[]), (Owner, Owner));
        assert_eq!(access(&[("listen", "127.0.0.1:0")]), (Owner, Owner));
        assert_eq!(access(&[named]), (Everyone, Owner));
        assert_eq!(access(&[named, ("allow", "owner")]), (Owner, Owner));
        assert_eq!(access(&[("allow", "everyone")]), (Everyone, Everyone));
    }

    #[test]
    fn a_layout_says_who_asks_and_whether_it_writes() {
        let config = attachment(&spec(&[("ca", "ca.pem")]), "http://a:1, b:2").unwrap();
        assert_eq!((config.endpoints.len(), config.writes), (2, Writes::Off));
        assert_eq!(config.tls.ca, Some("/etc/ca.pem".into()));
        assert_eq!(attachment(&spec(&[("write", "true")]), "a").unwrap().writes, Writes::On);
        assert_eq!(
            own(None, &spec(&[("data", "kv")])).unwrap().data,
            PathBuf::from("/etc/kv")
        );
        assert!(own(None, &spec(&[("nodes", "0")])).is_err());
        for wrong in [("cert", "c"), ("user", "root"), ("write", "maybe")] {
            assert!(attachment(&spec(&[wrong]), "a").is_err(), "{wrong:?}");
        }
    }
}
