//! Builds invocations, completes them with their caller's directory, and turns their results into replies.

use std::path::Path;

use qd_mux::{
    Action, ApplyError, Arrange, ConsoleOp, Coordinates, FocusPolicy, Invocation, LayoutSource, LayoutSpec, Model,
    Node, OpenRequest, PaneId, PaneOp, PanePosition, PaneSpec, PluginOp, TabId, Target, WaitCondition,
};
use qd_proto::{ActionReply, ActionRequest};

use crate::{
    error::{Error, Result},
    files,
    settings::is_installed,
};

/// A floating pane of the default size.
pub(crate) const FLOATING: PanePosition = PanePosition::Floating {
    at: Coordinates {
        x: None,
        y: None,
        width: None,
        height: None,
    },
    pinned: false,
};

#[derive(Debug, Default)]
pub(crate) struct ActionOutput {
    pub(crate) output: String,
    pub(crate) created_pane: Option<PaneId>,
    pub(crate) created_tab: Option<TabId>,
}

pub(crate) fn on_pane(pane: impl Into<Option<PaneId>>, action: Action) -> Invocation {
    let pane = pane.into();
    let target = Target { pane, tab: None };
    Invocation { action, target }
}

/// Returns the request to open a pane that takes the focus.
pub(crate) fn open_request(spec: PaneSpec, spot: PanePosition) -> OpenRequest {
    OpenRequest {
        spec,
        spot,
        follow: FocusPolicy::Yes,
        until: None,
    }
}

pub(crate) fn open(spec: PaneSpec, spot: PanePosition) -> Action {
    Action::Arrange(Arrange::Open(open_request(spec, spot)))
}

/// Turns `toggle-floating-panes` in a tab without any into opening one, so that it inherits the directory.
pub(crate) fn open_first_floating(invocation: &mut Invocation, model: &Model) {
    if invocation.action == Action::Op(PaneOp::ToggleFloatingPanes)
        && target_tab(invocation.target, model).is_some_and(|tab| tab.floating() == 0)
    {
        invocation.action = open(PaneSpec::default(), FLOATING);
    }
}

pub(crate) fn target_tab(target: Target, model: &Model) -> Option<&qd_mux::Tab> {
    target.tab.map_or_else(|| model.active_tab(), |tab| model.tab(tab))
}

/// Returns the pane that a target means: the named one, or else the one that has the focus in its tab.
pub(crate) fn pane_of(target: Target, model: &Model) -> Option<PaneId> {
    target.pane.or_else(|| Some(target_tab(target, model)?.focused))
}

/// Returns the working directory of the panes that an action opens, if it opens any.
pub(crate) fn cwd_of(action: &mut Action) -> Option<&mut Option<String>> {
    match action {
        Action::NewPane { spec, .. } => Some(&mut spec.cwd),
        Action::NewTab { spec: Some(spec), .. } if spec.cwd.is_some() => Some(&mut spec.cwd),
        Action::NewTab { cwd, .. } | Action::Arrange(Arrange::NewTab { cwd, .. }) => Some(cwd),
        Action::Arrange(Arrange::Open(request) | Arrange::Edit(request)) => Some(&mut request.spec.cwd),
        _ => None,
    }
}

/// Resolves an action's relative paths against the directory of its caller, in which its panes start by default.
pub(crate) fn resolve_paths(action: &mut Action, dir: &Path) {
    if let Some(cwd @ None) = cwd_of(action) {
        *cwd = Some(dir.to_string_lossy().into_owned());
    }
    resolve_named_paths(action, dir);
}

/// Resolves the relative paths that an action names.
pub(crate) fn resolve_named_paths(action: &mut Action, dir: &Path) {
    let join = |path: &str| dir.join(path).to_string_lossy().into_owned();
    if let Some(Some(cwd)) = cwd_of(action)
        && !cwd.is_empty()
        && !cwd.starts_with(['/', '~', '$'])
    {
        *cwd = join(cwd);
    }
    match action {
        Action::Arrange(Arrange::OverrideLayout { from, .. } | Arrange::NewTab { from, .. }) => {
            if let LayoutSource::Named(name) = from
                && !name.starts_with(['~', '$'])
                && (name.contains('/') || name.ends_with(".kdl") && files::exists(dir.join(&*name)).unwrap_or(true))
            {
                *name = join(name);
            }
        }
        Action::Plugin(op) => resolve_plugin_paths(op, dir),
        Action::DumpScreen { path: Some(path), .. } | Action::Console(ConsoleOp::Export { path, .. }) => {
            if path.starts_with("~/") {
                *path = qd_os::path::expand(path).to_string_lossy().into_owned();
            }
            *path = join(path);
        }
        _ => {}
    }
}

/// Resolves the relative directories of a layout's panes against `dir`.
pub(crate) fn resolve_layout_dirs(layout: &mut LayoutSpec, dir: &Path) {
    let (mut nodes, mut specs) = (Vec::new(), Vec::new());
    for tab in &mut layout.tabs {
        nodes.push(&mut tab.root);
        specs.extend(tab.floats.iter_mut().map(|float| &mut float.spec));
    }
    while let Some(node) = nodes.pop() {
        match node {
            Node::Pane { spec, .. } => specs.push(spec),
            Node::Split { children, .. } | Node::Stack { children, .. } => nodes.extend(children),
            Node::Rest => {}
        }
    }
    let named = specs.into_iter().filter_map(|spec| spec.cwd.as_mut());
    for cwd in named.filter(|cwd| !cwd.starts_with(['/', '~', '$'])) {
        *cwd = dir.join(&*cwd).to_string_lossy().into_owned();
    }
}

/// Returns a location with a relative path resolved against `dir`, if the file is there. `file:` may be left out.
fn locate(location: &str, dir: &Path) -> String {
    let bare = Some(location).filter(|path| path.ends_with(".wasm") && !path.contains(':'));
    let Some(path) = location.strip_prefix("file:").or(bare) else {
        return location.to_owned();
    };
    let joined = format!("file:{}", dir.join(path.trim_start_matches("./")).display());
    if !path.starts_with(['/', '~', '$']) && is_installed(&joined) {
        joined
    } else {
        format!("file:{path}")
    }
}

/// Resolves a plugin's relative location and working directory against `dir`.
pub(crate) fn resolve_plugin_paths(op: &mut PluginOp, dir: &Path) {
    let spec = match op {
        PluginOp::Launch(_, OpenRequest { spec, .. }) => spec,
        PluginOp::Message(message) => match &mut message.plugin {
            Some(spec) => spec,
            None => return,
        },
        PluginOp::Revoke(location) => return *location = locate(location, dir),
        PluginOp::List => return,
    };
    spec.args
        .entry(PaneSpec::LOCATION.to_owned())
        .and_modify(|location| *location = locate(location, dir));
    if !spec.cwd.as_ref().is_some_and(|cwd| cwd.starts_with(['~', '$'])) {
        let cwd = spec.cwd.as_ref().map_or_else(|| dir.to_owned(), |cwd| dir.join(cwd));
        spec.cwd = Some(cwd.to_string_lossy().into_owned());
    }
}

/// Returns the condition that the reply to a request waits for.
pub(crate) fn wait_condition(action: &Action) -> Option<WaitCondition> {
    match action {
        Action::Arrange(Arrange::Open(request) | Arrange::Edit(request)) => request.until,
        _ => None,
    }
}

/// Returns whether an action opens a pane that does not take the focus.
pub(crate) fn opens_unfocused(action: &Action) -> bool {
    matches!(action, Action::Arrange(Arrange::Open(o) | Arrange::Edit(o)) if o.follow == FocusPolicy::No)
}

/// Returns whether a script's action needs the engine of the focused pane, which may be lazy.
pub(crate) fn needs_engine(invocation: &Invocation, has_user: bool) -> bool {
    let name = invocation.action.name();
    // Reading the screen must not take the choice away from a user.
    let uses_pane = matches!(name, "write" | "write-chars" | "send-keys" | "paste" | "filter")
        || name == "dump-screen" && !has_user;
    uses_pane && invocation.target == Target::default()
}

/// Returns whether an action only reports what the session has or has recorded, and so needs no pane's engine.
pub(crate) fn describes_session(action: &Action) -> bool {
    let name = action.name();
    let reports = [
        "console-status",
        "current-tab-info",
        "dump-layout",
        "export",
        "messages",
        "query-tab-names",
    ];
    name.starts_with("list-") || reports.contains(&name)
}

/// Returns the request that runs an action in another session.
pub(crate) fn action_request(words: &[&str]) -> qd_proto::Purpose {
    let words = words.iter().map(|word| (*word).to_owned()).collect();
    qd_proto::Purpose::Action(ActionRequest {
        words,
        cwd: None,
        from_pane: None,
    })
}

/// Returns a reply with this output, or with status 1 and the error.
pub(crate) fn reply(result: Result<String>) -> ActionReply {
    match result {
        Ok(output) => ActionReply {
            status: 0,
            output,
            error: String::new(),
        },
        Err(error) => failure(1, error.to_string()),
    }
}

pub(crate) fn failure(status: u8, error: String) -> ActionReply {
    ActionReply {
        status,
        output: String::new(),
        error,
    }
}

/// Returns the reply to a `qd action` request.
pub(crate) fn reply_to(request: &ActionRequest, action: &Action, result: Result<ActionOutput>) -> ActionReply {
    match result {
        Ok(done) => {
            let is_hidden = *action == Action::Op(PaneOp::AreFloatingPanesVisible) && done.output == "false\n";
            let output = match (done.created_pane, done.created_tab) {
                (_, Some(tab)) => format!("{tab}\n"),
                (Some(pane), None) => format!("{pane}\n"),
                (None, None) => done.output,
            };
            ActionReply {
                status: u8::from(is_hidden),
                ..reply(Ok(output))
            }
        }
        // `resize + left` is zellij's syntax, and zellij ignores a border that cannot move.
        Err(Error::Model(ApplyError::NoBorder(_))) if request.words.iter().any(|word| word == "+" || word == "-") => {
            reply(Ok(String::new()))
        }
        Err(error) => reply(Err(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_relative_directories_start_at_the_callers() {
        for (given, expected) in [
            (None, "/srv"),
            (Some("app"), "/srv/app"),
            (Some("~/a"), "~/a"),
            (Some("/a"), "/a"),
        ] {
            let mut action = Action::NewTab {
                name: None,
                cwd: given.map(str::to_owned),
                spec: None,
            };
            resolve_paths(&mut action, Path::new("/srv"));
            assert_eq!(cwd_of(&mut action).unwrap().as_deref(), Some(expected));
        }
    }
}
