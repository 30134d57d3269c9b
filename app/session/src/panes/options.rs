//! Refuses the options that a pane would ignore. With a mistyped one, it would open its default subject instead.

use percent_encoding::percent_decode_str;
use qd_mux::PaneSpec;

use super::Panes;
use crate::error::Result;

/// The options that the session reads.
const SESSION_OPTIONS: &str = "choose companion companions-closed companions-layout companions-of detect lazy past \
    record redacted sample start_suspended typed unsaved";
/// The options of every engine's pane.
const ENGINE_OPTIONS: &str = "filter state view";
/// Options for which an empty value, as from an unset variable, must not select the default.
const SUBJECT_OPTIONS: &str = "config etcd file kernel kubeconfig pd pid redis snapshot to url worker";

/// The replacement for a password that a pane refuses in its options.
pub(crate) const PASSWORD_MASK: &str = "***";

const TERMINAL_OPTIONS: &[&str] = &["edit", "line"];

/// Returns whether an option is the session's, and so says nothing about what the pane shows.
pub(crate) fn is_session_option(name: &str) -> bool {
    SESSION_OPTIONS.split(' ').any(|option| option == name)
}

fn is_match(pattern: &str, name: &str) -> bool {
    name.strip_prefix(pattern.trim_end_matches(['*', '#']))
        .is_some_and(|rest| {
            rest.is_empty() || pattern.ends_with('*') || pattern.ends_with('#') && rest.parse::<u32>().is_ok()
        })
}

/// Redacts the passwords in a KV, database or log pane's options. The pane refuses them, but its spec is still saved and listed.
pub(super) fn redact_passwords(spec: &mut PaneSpec) {
    for (name, value) in spec.args.iter_mut().filter(|_| spec.kind == "kv") {
        match name.as_str() {
            "password" => PASSWORD_MASK.clone_into(value),
            "redis" => redact_address(value),
            _ => {}
        }
    }
    for (name, value) in spec.args.iter_mut().filter(|_| spec.kind == "db") {
        let is_server = matches!(name.as_str(), "url" | "service");
        if name == "password" || is_server && has_database_password(value) {
            PASSWORD_MASK.clone_into(value);
        }
    }
    if spec.kind == "logs" {
        for (_, paths) in spec.args.iter_mut().filter(|(name, _)| name.starts_with("path")) {
            *paths = Vec::from_iter(paths.split('\n').map(redact_store)).join("\n");
        }
    }
}

/// Returns whether a database's URL, or libpq's `name=value` form, may have a password.
fn has_database_password(server: &str) -> bool {
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    let has_login = rest.rsplit_once('@').is_some_and(|(login, _)| login.contains(':'));
    has_login || rest.split('=').rev().skip(1).any(ends_with_password_name)
}

/// Returns whether the text before a `=` ends with a parameter for a password, whose name may be percent-encoded.
fn ends_with_password_name(text: &str) -> bool {
    let name = percent_decode_str(text).decode_utf8_lossy().trim_end().to_lowercase();
    ["password", "passwd", "pass", "pwd"]
        .iter()
        .any(|word| name.ends_with(word))
}

/// Replaces the secrets in a location of Elasticsearch or OpenSearch, whose other options must stay.
fn redact_store(location: &str) -> String {
    let is_store = |(scheme, _): &(&str, &str)| ["elasticsearch", "opensearch"].contains(&&*scheme.to_lowercase());
    let Some((scheme, rest)) = location.split_once("://").filter(is_store) else {
        return location.to_owned();
    };
    let has_colon = |text: &str| text.contains(':') || text.to_lowercase().contains("%3a");
    let (address, options) = rest.split_once('?').unwrap_or((rest, ""));
    let has_password = match address.rsplit_once('@') {
        Some((login, _)) => has_colon(login),
        // A question mark in the password precedes the host.
        None => !address.contains('/') && options.contains('@'),
    };
    let is_secret = |option: &str| {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let name = name.to_lowercase();
        let is_reference = name.ends_with("-file") || name.ends_with("-env");
        let names_secret = ["api", "auth", "pass", "pwd", "secret", "token"]
            .iter()
            .any(|word| name.contains(word));
        names_secret && !is_reference || name == "user" && has_colon(value)
    };
    if has_password || options.split('&').any(is_secret) {
        // The pane refuses this for the same reason.
        format!("{scheme}://{PASSWORD_MASK}:{PASSWORD_MASK}@{PASSWORD_MASK}")
    } else {
        location.to_owned()
    }
}

/// Replaces the password and the query of a URL. The pane refuses the result, as it does the original.
fn redact_address(address: &mut String) {
    let start = address.find("://").map_or(0, |at| at + "://".len());
    let is_path =
        address[start..].starts_with('/') || address.starts_with('.') || start == 0 && address.ends_with(".sock");
    if let Some((login, _)) = address[start..].rsplit_once('@').filter(|_| !is_path) {
        let (end, password) = (start + login.len(), login.split_once(':').map_or(login, |it| it.1));
        if !password.is_empty() {
            address.replace_range(end - password.len()..end, PASSWORD_MASK);
        }
    }
    if let Some(at) = address.find('?') {
        address.replace_range(at + 1.., PASSWORD_MASK);
    }
}

impl Panes {
    /// Fails if a pane has an unknown option, or an empty one that names its subject.
    pub(super) fn check_options(&self, spec: &PaneSpec) -> Result<()> {
        let kind = spec.kind.as_str();
        let is_empty = |name: &&str| spec.args.get(*name).is_some_and(|value| value.trim().is_empty());
        if kind != PaneSpec::PLUGIN
            && let Some(name) = SUBJECT_OPTIONS.split(' ').find(is_empty)
        {
            return Err(format!("invalid `{name}` option of a {kind} pane: the value is empty").into());
        }
        let declared = self.registry.kind(kind).and_then(|kind| kind.options);
        let Some(own) = declared.or((kind == PaneSpec::TERMINAL).then_some(TERMINAL_OPTIONS)) else {
            return Ok(());
        };
        let mut known = own.to_vec();
        if kind != PaneSpec::TERMINAL {
            let templates = self.registry.kind(kind).into_iter().flat_map(|kind| kind.templates);
            known.extend(templates.flat_map(|template| template.fields).map(|field| field.name));
            known.extend(ENGINE_OPTIONS.split(' '));
        }
        let all = || known.iter().copied().chain(SESSION_OPTIONS.split(' '));
        let Some(name) = spec
            .args
            .keys()
            .find(|name| !all().any(|pattern| is_match(pattern, name)))
        else {
            return Ok(());
        };
        let names = std::collections::BTreeSet::from_iter(known.iter().map(|name| name.trim_end_matches('#')));
        let expected = Vec::from_iter(names).join(", ");
        Err(format!("unknown option `{name}` of a {kind} pane: expected {expected}").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_pane_loses_only_a_url_with_a_password() {
        let redacted = |url: &str| {
            let mut spec = qd_pane::view::pane_spec("db", &[("url", url)]);
            redact_passwords(&mut spec);
            spec.args["url"].clone()
        };
        for url in [
            "postgres://app:plum@db/shop",
            "mysql://app:p@l/u?m@db",
            "postgres://db/shop?sslmode=require&password=plum",
            "host=db password = plum",
            "mysql://db/shop?pass=plum",
            "mysql://db/shop?passwd=plum",
            "postgres://db/shop?pass%77ord=plum",
        ] {
            assert_eq!(redacted(url), PASSWORD_MASK, "{url}");
        }
        let url = "postgres://app@db:5432/shop?sslmode=verify-full&passfile=/etc/password";
        assert_eq!(redacted(url), url);
    }

    #[test]
    fn only_store_locations_with_a_secret_are_redacted() {
        for rest in ["ops:pw@host/logs", "ops:p?w@host/logs", "host/logs?limit=5&password=pw"] {
            assert_eq!(
                redact_store(&format!("opensearch://{rest}")),
                "opensearch://***:***@***"
            );
        }
        for location in [
            "opensearch://ops@host:9200/logs?password-file=/pw&time-field=@timestamp",
            "ssh://ops@host:22/var/log/a@b",
        ] {
            assert_eq!(redact_store(location), location);
        }
    }
}
