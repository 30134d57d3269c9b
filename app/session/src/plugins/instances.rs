//! Finds the running instances of a plugin, decides whether to start another, and lists and revokes permissions.

use qd_mux::{LaunchMode, Model, PaneId, PaneSpec, PluginMessage};
use qd_plugin_protocol::{
    location::{plugin_name, same_location},
    session::PluginHandle,
};

use super::{
    Plugins,
    grants::{delete_grants, grants},
    location, plugin, running,
};
use crate::{
    chrome::{Chrome, Level},
    error::Result,
    panes::Panes,
    settings::{Settings, is_installed},
};

/// The limit on plugins that actions and messages may start.
const MAX_PLUGINS: usize = 256;

/// The way to launch a plugin.
pub(crate) enum Launch {
    /// Restarts these instances, of which there is at least one.
    Restart(Vec<PaneId>),
    /// Shows an instance, after taking it out of its tab if `moves`.
    Show {
        pane: PaneId,
        moves: bool,
    },
    Open,
}

fn is_in_active_tab(pane: PaneId, model: &Model) -> bool {
    model.pane_tab(pane) == model.active_tab().map(|tab| tab.id)
}

/// Returns the panes that run the plugin with at least the given settings. Those of the active tab come first.
pub(crate) fn instances(wanted: &PaneSpec, model: &Model, panes: &Panes) -> Vec<PaneId> {
    let is_instance = |spec: &PaneSpec| {
        wanted.args.iter().all(|(key, value)| match spec.args.get(key) {
            Some(own) if key == PaneSpec::LOCATION => same_location(own, value),
            own => own == Some(value),
        })
    };
    let mut ids = Vec::from_iter(panes.plugins());
    ids.retain(|id| panes.get(*id).is_some_and(|slot| is_instance(slot.spec())));
    ids.sort_by_key(|pane| !is_in_active_tab(*pane, model));
    ids
}

pub(crate) fn check_startable(spec: &PaneSpec, panes: &Panes) -> Result<()> {
    let location = spec.plugin_location().unwrap_or_default();
    if panes.plugins().count() >= MAX_PLUGINS {
        Err(format!("cannot start the plugin {location}: the session already has {MAX_PLUGINS}").into())
    } else if is_installed(location) {
        Ok(())
    } else {
        Err(format!("cannot start the plugin {location}: file not found").into())
    }
}

pub(crate) fn plan_launch(mode: LaunchMode, spec: &PaneSpec, model: &Model, panes: &Panes) -> Result<Launch> {
    let instances = instances(spec, model, panes);
    match (mode, instances.iter().copied().find(|pane| !model.is_bar(*pane))) {
        (LaunchMode::Reload, _) if !instances.is_empty() => Ok(Launch::Restart(instances)),
        (LaunchMode::Focus | LaunchMode::FocusHere, Some(pane)) => Ok(Launch::Show {
            pane,
            moves: mode == LaunchMode::FocusHere && !is_in_active_tab(pane, model),
        }),
        _ => check_startable(spec, panes).map(|()| Launch::Open),
    }
}

impl Plugins {
    /// Returns whether a key's message would reach a plugin. Reports each missing or stopped plugin once.
    pub(crate) fn has_receiver(
        &mut self,
        message: &PluginMessage,
        model: &Model,
        panes: &Panes,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> bool {
        if panes.registry().kind(PaneSpec::PLUGIN).is_none() {
            return false;
        }
        let Some(spec) = message.plugin.clone().map(|spec| settings.plugins().resolve(spec)) else {
            return running(panes).any(|(pane, _)| message.pane.is_none_or(|wanted| wanted == pane));
        };
        let instances = instances(&spec, model, panes);
        let location = spec.plugin_location().unwrap_or_default();
        let problem = if message.launch_new || instances.is_empty() {
            check_startable(&spec, panes).err()
        } else {
            let has_stopped = instances.iter().all(|pane| plugin(*pane, panes).is_none());
            has_stopped.then(|| format!("the plugin {location} has stopped").into())
        };
        let Some(problem) = problem else { return true };
        if self.unreachable.insert(location.to_owned()) {
            chrome.report(Level::Warn, problem);
        }
        false
    }
}

pub(crate) fn list(model: &Model, panes: &Panes, settings: &Settings) -> Result<String> {
    let mut lines = Vec::new();
    for pane in panes.plugins() {
        let place = if model.is_bar(pane) {
            "bar"
        } else if model.is_hidden(pane) {
            "background"
        } else {
            "pane"
        };
        let state = match plugin(pane, panes).map(PluginHandle::permission_request) {
            None => "stopped",
            Some(Some(_)) => "prompting",
            Some(None) => "running",
        };
        let location = location(pane, panes);
        lines.push(format!("{:<4} {place:<10} {state:<9} {location}", pane.0));
    }
    for grant in grants(settings)? {
        let (path, permissions) = (grant.path.display(), grant.permissions.join(", "));
        lines.push(format!("granted to file:{path}: {permissions}"));
    }
    let printable = |line: &String| line.replace(char::is_control, "\u{fffd}") + "\n";
    Ok(lines.iter().map(printable).collect())
}

/// Deletes a plugin's grants. Returns the panes to restart, since a running plugin keeps its permissions.
pub(crate) fn revoke(name: &str, panes: &Panes, settings: &Settings) -> Result<Vec<PaneId>> {
    let spec = settings.plugins().resolve(PaneSpec::plugin(name, [].into()));
    let revoked = spec.plugin_location().unwrap_or_default();
    let paths = delete_grants(revoked, settings)?;
    // It may have been started under another location.
    let is_affected = |pane: &PaneId| {
        let name = plugin_name(location(*pane, panes));
        name == plugin_name(revoked) || paths.iter().any(|path| path.file_stem() == Some(name.as_ref()))
    };
    Ok(panes.plugins().filter(is_affected).collect())
}
