//! Actions on zellij's plugins. The session carries them out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    action::{Action, ArgWriter},
    arrange::OpenRequest,
    ids::PaneId,
    spec::PaneSpec,
};

/// The way to start a plugin, which matters if it is already running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LaunchMode {
    /// Starts another instance.
    Load,
    /// The same as `Load`, under zellij's name.
    Launch,
    /// Focuses a running instance.
    Focus,
    /// Moves a running instance to the active tab and focuses it.
    FocusHere,
    /// Restarts the running instances from their file.
    Reload,
}

/// A message for plugins. With neither `pane` nor `plugin`, all of them receive it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PluginMessage {
    /// The receiver's pane.
    pub pane: Option<PaneId>,
    /// The receiving plugin, which is started unless it is running.
    pub plugin: Option<PaneSpec>,
    /// Whether a new instance is started in any case.
    pub launch_new: bool,
    /// Whether a new instance gets a floating pane. Otherwise it runs in the background.
    pub floating: bool,
    /// The message's name (default: the plugin's location).
    pub name: Option<String>,
    /// The message's content.
    pub payload: Option<String>,
    /// Named arguments.
    pub args: BTreeMap<String, String>,
}

/// An action on plugins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PluginOp {
    /// Start a plugin in a pane.
    Launch(LaunchMode, OpenRequest),
    /// Send a message.
    Message(Box<PluginMessage>),
    /// Print the running plugins and the granted permissions.
    List,
    /// Revoke the permissions of the plugin at this location.
    Revoke(String),
}

impl PluginOp {
    /// Returns the action's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Launch(LaunchMode::Load, _) => "load-plugin",
            Self::Launch(LaunchMode::Launch, _) => "launch-plugin",
            Self::Launch(LaunchMode::Focus | LaunchMode::FocusHere, _) => "launch-or-focus-plugin",
            Self::Launch(LaunchMode::Reload, _) => "start-or-reload-plugin",
            Self::Message(_) => "message-plugin",
            Self::List => "list-plugins",
            Self::Revoke(_) => "revoke-plugin-permissions",
        }
    }

    pub(crate) fn write_args(&self, out: &mut ArgWriter) {
        let settings = |spec: &PaneSpec, out: &mut ArgWriter| {
            out.flag("title", spec.name.as_deref());
            out.flag("cwd", spec.cwd.as_deref());
            for (key, value) in spec.args.iter().filter(|(key, _)| *key != PaneSpec::LOCATION) {
                out.flag("arg", Some(&format!("{key}={value}")));
            }
        };
        match self {
            Self::Launch(mode, request) => {
                if *mode == LaunchMode::FocusHere {
                    out.word("--move-to-focused-tab");
                }
                out.opening(request);
                settings(&request.spec, out);
                out.text(request.spec.plugin_location().unwrap_or_default());
            }
            Self::Message(message) => {
                out.flag("id", message.pane.map(|pane| pane.to_string()).as_deref());
                if let Some(spec) = &message.plugin {
                    out.flag("plugin", spec.plugin_location());
                    settings(spec, out);
                }
                let switches = [("--launch-new", message.launch_new), ("--floating", message.floating)];
                switches
                    .iter()
                    .filter(|(_, is_on)| *is_on)
                    .for_each(|(name, _)| out.word(name));
                out.flag("name", message.name.as_deref());
                for (key, value) in &message.args {
                    out.flag("args", Some(&format!("{key}={value}")));
                }
                message.payload.iter().for_each(|payload| out.text(payload));
            }
            Self::List => {}
            Self::Revoke(location) => out.text(location),
        }
    }
}

impl From<PluginOp> for Action {
    fn from(op: PluginOp) -> Self {
        Self::Plugin(op)
    }
}

impl PaneSpec {
    /// The kind of a plugin's pane.
    pub const PLUGIN: &'static str = "plugin";
    /// The argument that names a plugin. The other arguments are its configuration.
    pub const LOCATION: &'static str = "location";

    /// Returns a spec that runs the plugin at `location`.
    #[must_use]
    pub fn plugin(location: &str, mut configuration: BTreeMap<String, String>) -> Self {
        configuration.insert(Self::LOCATION.to_owned(), location.to_owned());
        Self {
            kind: Self::PLUGIN.to_owned(),
            args: configuration,
            ..Self::default()
        }
    }

    /// Returns the plugin's location, if the pane runs one.
    #[must_use]
    pub fn plugin_location(&self) -> Option<&str> {
        let location = self.args.get(Self::LOCATION).filter(|_| self.kind == Self::PLUGIN)?;
        Some(location)
    }

    /// Returns whether this names one of zellij's bar plugins, for which the built-in bars stand in.
    #[must_use]
    pub fn is_builtin_bar(&self) -> bool {
        self.plugin_location().is_some_and(|location| {
            let name = location.strip_prefix("zellij:").unwrap_or(location);
            ["tab-bar", "status-bar", "compact-bar"].contains(&name)
        })
    }
}
