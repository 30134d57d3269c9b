//! The session's calls into its plugins, in a build without them.

use std::{path::Path, time::Duration};

use qd_mux::{PluginMessage, PluginOp, Target};

use crate::session::Session;

#[derive(Default)]
pub(crate) struct PluginState {
    #[allow(dead_code, reason = "only plugins read it")]
    pub(crate) caller: Option<u32>,
}

pub(crate) fn is_installed(_location: &str) -> bool {
    false
}

pub(crate) fn resolve_against(_op: &mut PluginOp, _dir: &Path) {}

#[allow(clippy::unused_self, reason = "the signatures are those of a build with plugins")]
impl Session {
    pub(crate) fn plugins_due(&mut self) -> Option<Duration> {
        None
    }

    pub(crate) fn note_key_for_plugins(&mut self) {}

    pub(crate) fn start_background_plugins(&mut self) {}

    pub(crate) fn plugin_op(&mut self, _: Option<u32>, _: &PluginOp, _: Target) -> Result<String, String> {
        Err(qd_panes::missing_engine_error("plugin").unwrap_or_default())
    }

    pub(crate) fn has_receiver(&mut self, _message: &PluginMessage) -> bool {
        false
    }

    pub(crate) fn pipe_to_plugins(&mut self, _client: u32, _name: &str, _payload: &str) -> usize {
        0
    }

    pub(crate) fn await_plugins(&mut self, _client: u32) -> bool {
        false
    }
}
