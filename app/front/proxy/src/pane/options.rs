//! The pane's options, and the forms that ask for them.

use qd_kit::{Field, FieldKind};
use qd_mux::PaneSpec;
use qd_os::access::Access;
use qd_pane::{PaneTemplate, Refused, base_dir, option, view::refused};
use qd_proxy::{
    config::{Bind, Mode, ShortConfig},
    source::{LoadedPlan, Source},
};

/// The value of `to` that selects the session's own HTTP service.
const CONSOLE: &str = "console";
const DEFAULT_LISTEN: &str = "127.0.0.1:0";

const TO_FIELD: Field = Field::new(
    "to",
    FieldKind::Text,
    "your app's address, such as 127.0.0.1:3000; separate several with commas",
);
const LISTEN_FIELD: Field = Field::new(
    "listen",
    FieldKind::Text,
    "the address for clients, such as 127.0.0.1:8080 (default: a free local port, for your user only)",
);
const CONFIG_FIELD: Field = Field::new(
    "config",
    FieldKind::Path,
    "a file such as proxy.yaml; it is reloaded when it changes",
);
const MODE_FIELD: Field = Field::new(
    "mode",
    FieldKind::Choice(&["forward", "intercept"]),
    "clients use the proxy with curl -x or HTTP_PROXY; intercept also decrypts TLS",
)
.initial("forward");

pub(super) const TEMPLATES: &[PaneTemplate] = &[
    PaneTemplate {
        name: "proxy",
        description: "a reverse proxy in front of your app, to inspect and replay its traffic",
        fields: &[TO_FIELD.required(), LISTEN_FIELD],
    },
    PaneTemplate {
        name: "proxy from a file",
        description: "a proxy with the listeners, routes and clusters of a configuration file",
        fields: &[CONFIG_FIELD.required()],
    },
    PaneTemplate {
        name: "forward proxy",
        description: "a proxy for outgoing requests to any host",
        fields: &[LISTEN_FIELD, MODE_FIELD.required()],
    },
];

/// Returns the path that the pane requests periodically, if any.
pub(super) fn probe(spec: &PaneSpec) -> Result<Option<String>, Refused> {
    match spec.args.get("probe") {
        Some(path) if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(format!("invalid `probe` value `{path}`: expected a path such as /healthz").into())
        }
        path => Ok(path.cloned()),
    }
}

pub(super) fn leads_to_console(spec: &PaneSpec) -> bool {
    option(spec, "config").or(option(spec, "worker")).is_none()
        && option(spec, "to").is_none_or(|to| to == CONSOLE)
        && !matches!(option(spec, "mode"), Some("forward" | "intercept"))
}

/// Returns who may use the pane's listeners, and who may use its admin port.
pub(super) fn access(spec: &PaneSpec) -> Result<(Access, Access), Refused> {
    let names_address = option(spec, "config").or(option(spec, "listen")).is_some();
    Ok(match qd_pane::access::from_spec(spec)? {
        Some(chosen) => (chosen, chosen),
        None if leads_to_console(spec) => (Access::Owner, Access::Owner),
        None if names_address => (Access::Everyone, Access::Everyone),
        None => (Access::Owner, Access::Everyone),
    })
}

/// Returns the rule for `Host` at the session's HTTP service. There is none once the user opens it to the network.
pub(super) fn host_check(spec: &PaneSpec, access: Access) -> Option<Access> {
    let is_public =
        |address: &str| matches!(address.parse(), Ok(Bind::Tcp(at)) if !at.ip().to_canonical().is_loopback());
    let mut addresses = option(spec, "listen").unwrap_or(DEFAULT_LISTEN).split([',', '\n', ' ']);
    (access == Access::Owner || !addresses.any(is_public)).then_some(access)
}

/// Reads a pane's configuration. Returns its source unless it is a Worker, the title's subject, and the plan.
pub(super) fn load(
    spec: &PaneSpec,
    console: Option<&str>,
    session: &qd_proxy::SessionOptions,
) -> Result<(Option<Source>, String, LoadedPlan), Refused> {
    let (source, subject, mut loaded) = match worker(spec)? {
        Some((subject, loaded)) => (None, subject, loaded),
        None => {
            let (source, subject) = source(spec, console)?;
            let source = source.with_options(&spec.args).map_err(Refused)?;
            let loaded = source.read().map_err(Refused)?;
            (Some(source), subject, loaded)
        }
    };
    crate::settings::check_no_secret(&spec.args)?;
    crate::settings::apply(&spec.args, source.as_ref(), &mut loaded.plan, session)?;
    Ok((source, subject, loaded))
}

/// Returns the title's subject and the plan of a pane that runs one Worker, as `qd worker dev` opens it.
pub(super) fn worker(spec: &PaneSpec) -> Result<Option<(String, LoadedPlan)>, Refused> {
    let Some(path) = option(spec, "worker") else {
        return Ok(None);
    };
    for other in ["config", "to", "mode"] {
        if option(spec, other).is_some() {
            return Err(format!("the `worker` option cannot be combined with `{other}`").into());
        }
    }
    let plan = qd_proxy::workers::dev_plan(&spec.args, &base_dir(spec)).map_err(refused)?;
    let loaded = LoadedPlan {
        deadline: plan.deadline,
        plan,
        warnings: Vec::new(),
    };
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or(path);
    Ok(Some((format!("Worker {name}"), loaded)))
}

/// Returns the source of the configuration, and its description for the title. `console` is the service's socket.
pub(super) fn source(spec: &PaneSpec, console: Option<&str>) -> Result<(Source, String), Refused> {
    let value = |key: &str| option(spec, key);
    if let Some(file) = value("config") {
        if value("to").is_some() || value("listen").is_some() {
            return Err("the `config` option cannot be combined with `listen` or `to`".into());
        }
        let is_set = |key: &&str| value(key).is_some_and(|text| (*key, text) != ("mode", "reverse"));
        if let Some(other) = ["admin", "admin-shutdown", "balance", "mode"].into_iter().find(is_set) {
            return Err(format!("the `config` option cannot be combined with `{other}`; set it in the file").into());
        }
        let path = base_dir(spec).join(qd_os::path::expand(file));
        return Ok((Source::File(path.clone()), path.display().to_string()));
    }
    let split_list = |text: &str| -> Vec<String> {
        let parts = text.split([',', '\n', ' ']).map(str::trim).filter(|p| !p.is_empty());
        parts.map(str::to_owned).collect()
    };
    let to = value("to").unwrap_or(CONSOLE);
    let mode = match value("mode") {
        None | Some("reverse") => Mode::Reverse,
        Some("forward" | "intercept") => Mode::Forward,
        Some("opaque") => Mode::Opaque,
        Some(other) => {
            return Err(Refused(format!(
                "invalid `mode` value `{other}`: expected reverse, forward, intercept or opaque; other modes need a `config`"
            )));
        }
    };
    let forward = mode == Mode::Forward && value("to").is_none();
    let subject = if forward { "any host" } else { to };
    let to = match to {
        _ if forward => Vec::new(),
        CONSOLE => {
            let socket = console.ok_or("this session has no HTTP service; set `to` to an address")?;
            vec![format!("unix:{socket}")]
        }
        to => split_list(to),
    };
    let short = ShortConfig {
        listen: split_list(value("listen").unwrap_or(DEFAULT_LISTEN)),
        to,
        mode,
        balance: value("balance").map(str::to_owned),
        admin: value("admin").map(str::to_owned),
        admin_shutdown: match value("admin-shutdown") {
            None | Some("false") => false,
            Some("true") => true,
            Some(other) => {
                return Err(format!("invalid `admin-shutdown` value `{other}`: expected true or false").into());
            }
        },
        filters: Vec::new(),
    };
    Ok((Source::Short(short), subject.replace('\n', " ")))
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
    fn only_named_addresses_that_avoid_the_console_are_open() {
        let listeners = |args: &[(&str, &str)]| access(&spec(args)).unwrap().0;
        let (listen, to) = (("listen", "127.0.0.1:8080"), ("to", "app:80"));
        for args in [
            &[][..],
            &[to],
            &[listen],
            &[("mode", "forward")],
            &[listen, ("to", "console")],
            &[listen, to, ("allow", "owner")],
        ] {
            assert_eq!(listeners(args), Access::Owner, "{args:?}");
        }
        for args in [&[listen, to][..], &[("config", "p.yaml")], &[("allow", "everyone")]] {
            assert_eq!(listeners(args), Access::Everyone, "{args:?}");
        }
        assert!(access(&spec(&[("allow", "root")])).is_err());
        assert!(host_check(&spec(&[listen]), Access::Everyone).is_some());
        assert!(host_check(&spec(&[("listen", "0.0.0.0:80")]), Access::Everyone).is_none());
    }

    #[test]
    fn options_select_the_source() {
        let (parsed, subject) = source(&spec(&[("listen", "127.0.0.1:80"), ("to", "a:1, b:2")]), None).unwrap();
        let Source::Short(short) = parsed else { panic!() };
        assert_eq!(
            (short.listen.len(), short.to.len(), subject.as_str()),
            (1, 2, "a:1, b:2")
        );
        let (parsed, _) = source(&spec(&[("config", "p.yaml")]), None).unwrap();
        assert_eq!(parsed.path().unwrap(), std::path::Path::new("/etc/p.yaml"));
        let (parsed, subject) = source(&spec(&[]), Some("/run/c.sock")).unwrap();
        let Source::Short(short) = parsed else { panic!() };
        assert_eq!(
            (short.to, subject.as_str()),
            (vec!["unix:/run/c.sock".to_owned()], "console")
        );
        assert_eq!(short.listen, [DEFAULT_LISTEN]);
        assert!(source(&spec(&[]), None).is_err());
        assert!(source(&spec(&[("mode", "magic")]), None).is_err());
        assert!(source(&spec(&[("config", "a"), ("to", "b:1")]), None).is_err());
        assert!(source(&spec(&[("config", "a"), ("admin-shutdown", "true")]), None).is_err());
    }
}
