//! Refuses the options that a pane would ignore. With a mistyped one, it would open its default subject instead.

use qd_mux::PaneSpec;

use super::Panes;
use crate::error::Result;

/// The options that the session reads.
const SESSION_OPTIONS: &str = "choose companion companions-closed companions-layout companions-of detect lazy past \
    record sample start_suspended typed unsaved";
/// The options of every engine's pane.
const ENGINE_OPTIONS: &str = "filter state view";
/// Options for which an empty value, as from an unset variable, must not select the default.
const SUBJECT_OPTIONS: &str = "config etcd file kernel kubeconfig pd pid redis snapshot to worker";

const REDACTED: &str = "***";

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

/// Redacts the passwords in a KV pane's options. The pane refuses them, but its spec is still saved and listed.
pub(super) fn redact_passwords(spec: &mut PaneSpec) {
    for (name, value) in spec.args.iter_mut().filter(|_| spec.kind == "kv") {
        match name.as_str() {
            "password" => REDACTED.clone_into(value),
            "redis" => redact_address(value),
            _ => {}
        }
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
            address.replace_range(end - password.len()..end, REDACTED);
        }
    }
    if let Some(at) = address.find('?') {
        address.replace_range(at + 1.., REDACTED);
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
