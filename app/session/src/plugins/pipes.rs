//! Delivers messages to plugins. A command that sent some gets its reply when they have been handled.

use qd_mux::{PaneId, PaneSpec, PluginMessage};
use qd_plugin_protocol::session::{PipeMessage, PipeSource, PluginHandle};
use qd_proto::ActionReply;

use super::{Plugins, plugin};
use crate::{clients::Clients, panes::Panes};

/// The limit on the output that plugins may send to one command.
const MAX_PIPE_OUTPUT: usize = 1 << 20;

/// The messages of one command that plugins have yet to handle.
#[derive(Default)]
pub(super) struct PendingPipe {
    /// One entry for each message and receiver.
    receivers: Vec<PaneId>,
    output: String,
    is_truncated: bool,
    /// Whether the command has sent all its messages and waits for the reply.
    is_waiting: bool,
}

/// Returns the message that an action sends, for a command with this client ID or else for a key.
pub(crate) fn pipe_message(message: &PluginMessage, requester: Option<u32>) -> PipeMessage {
    let location = message.plugin.as_ref().and_then(PaneSpec::plugin_location);
    PipeMessage {
        source: requester.map_or(PipeSource::Keybind, |client| PipeSource::Cli(client.to_string())),
        is_private: message.pane.is_some() || location.is_some(),
        name: message.name.as_deref().or(location).unwrap_or("message").to_owned(),
        payload: message.payload.clone(),
        args: message.args.clone(),
    }
}

impl Plugins {
    /// Returns the number of plugins that accepted the message.
    pub(crate) fn deliver(&mut self, receivers: &[PaneId], message: &PipeMessage, panes: &Panes) -> usize {
        let accepts = |pane: &PaneId| plugin(*pane, panes).is_some_and(|plugin| plugin.pipe(message.clone()));
        let accepted = Vec::from_iter(receivers.iter().copied().filter(accepts));
        if let PipeSource::Cli(pipe) = &message.source
            && let Some(client) = pipe.parse().ok().filter(|_| !accepted.is_empty())
        {
            self.pipes.entry(client).or_default().receivers.extend(&accepted);
        }
        accepted.len()
    }

    /// Sends a message of `qd pipe` to all plugins. Returns how many accepted it.
    pub(crate) fn broadcast(&mut self, client: u32, name: &str, payload: &str, panes: &Panes) -> usize {
        let message = PipeMessage {
            source: PipeSource::Cli(client.to_string()),
            name: name.to_owned(),
            payload: Some(payload.to_owned()),
            ..PipeMessage::default()
        };
        self.deliver(&Vec::from_iter(panes.plugins()), &message, panes)
    }

    /// Delays a command's reply until plugins have handled its messages. Returns false if it sent them none.
    pub(crate) fn delay_reply(&mut self, client: u32) -> bool {
        self.pipes.get_mut(&client).map(|pipe| pipe.is_waiting = true).is_some()
    }

    fn pending_pipe(&mut self, id: &str) -> Option<&mut PendingPipe> {
        self.pipes.get_mut(&id.parse().ok()?)
    }

    pub(crate) fn add_pipe_output(&mut self, id: &str, text: &str) {
        let Some(pipe) = self.pending_pipe(id) else { return };
        pipe.is_truncated |= pipe.output.len() + text.len() > MAX_PIPE_OUTPUT;
        if !pipe.is_truncated {
            pipe.output.push_str(text);
        }
    }

    pub(crate) fn finish_pipe_message(&mut self, id: &str, pane: PaneId) {
        let Some(pipe) = self.pending_pipe(id) else { return };
        if let Some(index) = pipe.receivers.iter().position(|receiver| *receiver == pane) {
            pipe.receivers.swap_remove(index);
        }
    }

    /// Replies to the commands whose messages have been handled. None waits for a prompt that no user can see.
    pub(crate) fn answer_pipes(&mut self, panes: &Panes, clients: &mut Clients) {
        for (client, mut pipe) in std::mem::take(&mut self.pipes) {
            let can_respond =
                |plugin: &dyn PluginHandle| clients.last_typist().is_some() || plugin.permission_request().is_none();
            pipe.receivers
                .retain(|pane| plugin(*pane, panes).is_some_and(can_respond));
            if pipe.is_waiting && pipe.receivers.is_empty() {
                let error = pipe
                    .is_truncated
                    .then(|| format!("the output was cut off at {MAX_PIPE_OUTPUT} bytes"));
                let reply = ActionReply {
                    status: u8::from(pipe.is_truncated),
                    output: pipe.output,
                    error: error.unwrap_or_default(),
                };
                clients.reply(client, reply);
            } else if clients.get(client).is_some() {
                self.pipes.insert(client, pipe);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commands_output_is_cut_off_at_the_limit() {
        let mut plugins = Plugins::default();
        assert!(!plugins.delay_reply(7));
        plugins.pipes.entry(7).or_default().receivers = vec![PaneId(1), PaneId(1)];
        for text in ["kept", &"x".repeat(MAX_PIPE_OUTPUT), "late"] {
            plugins.add_pipe_output("7", text);
        }
        plugins.finish_pipe_message("7", PaneId(1));
        assert!(plugins.delay_reply(7));
        let pipe = &plugins.pipes[&7];
        assert_eq!(
            (pipe.output.as_str(), pipe.is_truncated, pipe.receivers.len()),
            ("kept", true, 1)
        );
    }

    #[test]
    fn repeated_frame_toggles_count_once() {
        let (mut plugins, words) = (Plugins::default(), ["toggle-pane-frames".to_owned()]);
        assert!(plugins.parse_action(&words).unwrap().is_some());
        // A time in the future counts as just now, however slowly this test runs.
        plugins.frames_toggled = plugins
            .frames_toggled
            .map(|time| time + std::time::Duration::from_secs(3600));
        assert!(plugins.parse_action(&words).unwrap().is_none());
    }
}
