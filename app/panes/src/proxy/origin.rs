//! What a layout or the command says of a proxy pane: where it listens and where requests go.

use std::path::PathBuf;

use qd_mux::PaneSpec;
use qd_os::access::Access;
use qd_proxy::{
    config::{Bind, Short},
    source::Source,
};

use super::{CONSOLE, LISTEN};
use crate::Refused;

fn option<'s>(spec: &'s PaneSpec, key: &str) -> Option<&'s str> {
    spec.args.get(key).map(|v| v.trim()).filter(|v| !v.is_empty())
}

/// Returns whether requests go to the session's own HTTP service.
pub(super) fn leads_to_console(spec: &PaneSpec) -> bool {
    option(spec, "config").is_none()
        && option(spec, "to").is_none_or(|to| to == CONSOLE)
        && option(spec, "mode") != Some("forward")
}

/// Returns who may use the pane's listeners, and who may use its admin port.
pub(super) fn access(spec: &PaneSpec) -> Result<(Access, Access), Refused> {
    let names_address = option(spec, "config").or(option(spec, "listen")).is_some();
    Ok(match crate::access::from_spec(spec)? {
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
    let mut addresses = option(spec, "listen").unwrap_or(LISTEN).split([',', '\n', ' ']);
    (access == Access::Owner || !addresses.any(is_public)).then_some(access)
}

/// What a layout names: a configuration file, or where to listen and where to send to.
pub(super) fn source_of(spec: &PaneSpec, console: Option<&str>) -> Result<(Source, String), Refused> {
    let word = |key: &str| option(spec, key);
    if let Some(file) = word("config") {
        if word("to").is_some() || word("listen").is_some() {
            return Err(Refused(
                "a proxy pane has either a `config` or `listen` and `to`, not both".to_owned(),
            ));
        }
        let base = spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default();
        let path = base.join(qd_os::path::expand(file));
        return Ok((Source::File(path.clone()), path.display().to_string()));
    }
    let many = |text: &str| -> Vec<String> {
        let parts = text.split([',', '\n', ' ']).map(str::trim).filter(|p| !p.is_empty());
        parts.map(str::to_owned).collect()
    };
    let to = word("to").unwrap_or(CONSOLE);
    let mode = match word("mode") {
        None | Some("reverse") => qd_proxy::config::Mode::Reverse,
        Some("forward") => qd_proxy::config::Mode::Forward,
        Some("opaque") => qd_proxy::config::Mode::Opaque,
        Some(other) => {
            return Err(Refused(format!(
                "`{other}` is no mode of a proxy pane: reverse, forward or opaque; others need a `config`"
            )));
        }
    };
    let forward = mode == qd_proxy::config::Mode::Forward && word("to").is_none();
    let subject = if forward { "anywhere" } else { to };
    let to = match to {
        _ if forward => Vec::new(),
        CONSOLE => match console {
            Some(path) => vec![format!("unix:{path}")],
            None => {
                return Err(Refused(
                    "this session has no service of its own to stand before".to_owned(),
                ));
            }
        },
        to => many(to),
    };
    let short = Short {
        listen: many(word("listen").unwrap_or(LISTEN)),
        to,
        mode,
        balance: word("balance").map(str::to_owned),
        admin: word("admin").map(str::to_owned),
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
    fn a_layout_says_where_from_and_where_to() {
        let (source, subject) = source_of(&spec(&[("listen", "127.0.0.1:80"), ("to", "a:1, b:2")]), None).unwrap();
        let Source::Short(short) = source else { panic!() };
        assert_eq!(
            (short.listen.len(), short.to.len(), subject.as_str()),
            (1, 2, "a:1, b:2")
        );
        let (source, _) = source_of(&spec(&[("config", "p.yaml")]), None).unwrap();
        assert_eq!(source.path().unwrap(), std::path::Path::new("/etc/p.yaml"));
        let (source, subject) = source_of(&spec(&[]), Some("/run/c.sock")).unwrap();
        let Source::Short(short) = source else { panic!() };
        assert_eq!(
            (short.to, subject.as_str()),
            (vec!["unix:/run/c.sock".to_owned()], "console")
        );
        assert_eq!(short.listen, [LISTEN]);
        assert!(source_of(&spec(&[]), None).is_err());
        assert!(source_of(&spec(&[("mode", "magic")]), None).is_err());
        assert!(source_of(&spec(&[("config", "a"), ("to", "b:1")]), None).is_err());
    }
}
