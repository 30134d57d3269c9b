//! The classification of the session's actions and of the kinds of panes, for `qd --read-only`. Whatever is missing here
//! is refused, and fails a test.

use qd_kit::guard::Access;
use qd_mux::{Action, Arrange, PaneSpec};

/// The names of actions, separated by blanks. A final `*` stands for any text.
const ACTIONS: [(Access, &str); 3] = [
    (
        Access::Read,
        "are-floating-panes-visible console-status current-tab-info dump-layout dump-screen list-buffers list-clients \
         list-commands list-panes list-plugins list-tabs messages query-tab-names",
    ),
    (
        Access::Arrange,
        "add-alert break-pane break-pane-left break-pane-right buffer-picker change-floating-pane-coordinates \
         close-pane close-tab close-tab-by-id command-line copy-* cycle-hints detach end-root-view equalize-panes \
         filter focus-* go-back go-to-* half-page-scroll-* help hide-floating-panes join-pane last-picker move-focus \
         move-focus-or-tab move-pane move-pane-backwards move-tab new-pane new-pane-picker new-tab next-swap-layout \
         override-layout page-scroll-* palette pane-menu pane-picker pipes previous-swap-layout quit reload-config \
         remove-alert rename-pane rename-pane-prompt rename-tab rename-tab-by-id rename-tab-prompt rerun-pane resize \
         root-view scroll-* search search-everything select-layout session-picker set-dark-theme set-light-theme \
         set-pane-borderless set-pane-color set-pane-frame-style set-theme show-floating-panes stack-panes swap-pane \
         switch-mode switch-session tab-picker theme-picker time time-around time-menu time-prompt timeline \
         toggle-floating-panes toggle-fullscreen toggle-group-marking toggle-no-ui-fullscreen toggle-pane-borderless \
         toggle-pane-embed-or-floating toggle-pane-frames toggle-pane-in-group toggle-pane-pinned toggle-stack \
         toggle-tab toggle-theme tour-next tour-skip undo-rename-pane undo-rename-tab view-picker",
    ),
    (
        Access::Change,
        "add-pipe clear client-picker detach-other-clients edit edit-scrollback export launch-or-focus-plugin \
         launch-plugin leader-picker load-plugin message-plugin note note-prompt paste paste-buffer pipe-pane \
         pipe-picker remove-pipe rename-session rename-session-prompt report revoke-plugin-permissions save-session \
         save-view send-keys send-leader start-or-reload-plugin toggle-active-sync-tab toggle-recording write \
         write-chars",
    ),
];

/// Returns the access of the action with this name, whatever its arguments are.
#[must_use]
pub fn name_access(name: &str) -> Option<Access> {
    let is_match = |pattern: &str| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    };
    let (access, _) = ACTIONS.iter().find(|(_, names)| names.split(' ').any(is_match))?;
    Some(*access)
}

/// Returns the access of an action, without that of the pane which it opens.
#[must_use]
pub fn action_access(action: &Action) -> Access {
    match action {
        Action::DumpScreen { path: Some(_), .. } => Access::Change,
        _ => name_access(action.name()).unwrap_or(Access::Change),
    }
}

/// Returns the pane that an action opens, if it describes one.
#[must_use]
pub fn opened_pane(action: &Action) -> Option<&PaneSpec> {
    match action {
        Action::NewPane { spec, .. } => Some(spec),
        Action::NewTab { spec, .. } => spec.as_ref(),
        Action::Arrange(Arrange::Open(request)) => Some(&request.spec),
        _ => None,
    }
}

/// Returns the access that opening a pane needs. The actions of an open pane are classified by its view.
#[must_use]
pub fn pane_access(spec: &PaneSpec) -> Option<Access> {
    let option = |name: &str| spec.args.get(name).map(String::as_str);
    let is_changing = match spec.kind.as_str() {
        "container" | "db" | "files" | "fleet" | "guests" | "host" | "kernel" | "kube" | "logs" | "search"
        | "service" | "traffic" | "why" => false,
        "diagnostics" => option("ruff").is_some_and(|program| program != "off"),
        // Without an address, the pane runs a store of its own.
        "kv" => ["etcd", "pd", "redis"].iter().all(|name| option(name).is_none()),
        "probe" => option("probe") == Some("xdp"),
        "build" | "pipeline" | "plugin" | "pod" | "proxy" | "terminal" | "vm" => true,
        _ => return None,
    };
    Some(if is_changing { Access::Change } else { Access::Read })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_decide_the_access_of_an_action() {
        let access = |name, arguments: &[&str]| {
            let words = [&[name], arguments].concat();
            action_access(&qd_mux::Invocation::parse(&words).unwrap().action)
        };
        assert_eq!(access("dump-screen", &[]), Access::Read);
        assert_eq!(access("dump-screen", &["--path", "/tmp/a"]), Access::Change);
        assert_eq!(access("go-to-tab", &["2"]), Access::Arrange);
        assert_eq!(access("write-chars", &["ls"]), Access::Change);
    }

    #[test]
    fn a_store_is_read_only_if_the_pane_attaches_to_it() {
        let mut spec = PaneSpec {
            kind: "kv".to_owned(),
            ..PaneSpec::default()
        };
        assert_eq!(pane_access(&spec), Some(Access::Change));
        spec.args.insert("etcd".to_owned(), "127.0.0.1:2379".to_owned());
        assert_eq!(pane_access(&spec), Some(Access::Read));
    }
}
