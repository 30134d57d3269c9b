//! Session events for subscribers (`qd subscribe`) and hooks. An event is only built if one of them wants it. A
//! subscriber that stops reading is disconnected, so the session never waits.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use qd_config::Hook;
use qd_mux::PaneId;
use qd_proto::{ServerMsg, Subscribe};
use serde_json::{Map, Value, json};

use super::{Clients, Connection, Stage};
use crate::{
    chrome::{Chrome, Level},
    event_loop::Timeout,
    panes::Panes,
    process::shell_command,
    settings::Settings,
};

const SCREEN_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Subscription {
    wants: Subscribe,
    /// The last generation sent of each pane.
    sent: Vec<(PaneId, u64)>,
    next: Option<Instant>,
    /// The pipe's name and source pane, for `qd pipe`.
    pipe: Option<(String, Option<u32>)>,
    /// The number of deliveries of the pipe's messages.
    deliveries: usize,
}

/// Replaces each `{field}` in a hook's text with the event's value.
fn fill_template(text: &str, event: &Value) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        out.push_str(before);
        let Some((name, behind)) = after.split_once('}') else {
            out.push('{');
            rest = after;
            continue;
        };
        out.push_str(&plain(&event[name]));
        rest = behind;
    }
    out.push_str(rest);
    out
}

fn plain(v: &Value) -> String {
    match v {
        Value::Null => String::new(),
        Value::String(s) => s.clone(),
        other => other.to_string(),
    }
}

fn notification_text(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(1024).collect()
}

fn wanted(hook: &Hook, event: &Value) -> bool {
    hook.event == event["event"] && event["seconds"].as_f64().unwrap_or(0.0) >= f64::from(hook.longer)
}

impl Subscription {
    fn is_subscribed(&self, event: &str) -> bool {
        let named = self.wants.events.iter().any(|e| e == event);
        self.pipe.is_none() && (named || self.wants.events.is_empty() && self.wants.panes.is_empty())
    }
}

impl Clients {
    pub(crate) fn subscribe(&mut self, id: u32, wants: Subscribe) {
        self.listen(id, wants, None);
    }

    /// Makes a client the sender of a pipe's messages.
    pub(crate) fn open_pipe(&mut self, id: u32, name: String, from: Option<u32>) {
        self.listen(id, Subscribe::default(), Some((name, from)));
    }

    fn listen(&mut self, id: u32, wants: Subscribe, pipe: Option<(String, Option<u32>)>) {
        if let Some(c) = self.all.get_mut(&id) {
            let subscription = c.subscription.insert(Box::default());
            (subscription.wants, subscription.pipe) = (wants, pipe);
            c.stage = Stage::Listening;
        }
    }

    /// Returns the name and the source pane of a client's pipe.
    pub(crate) fn pipe(&self, id: u32) -> Option<(String, Option<u32>)> {
        self.get(id)?.subscription.as_ref()?.pipe.clone()
    }

    /// Adds to the deliveries of a client's pipe, and returns their total.
    pub(crate) fn count_deliveries(&mut self, id: u32, more: usize) -> usize {
        let Some(subscription) = self.get_mut(id).and_then(|client| client.subscription.as_mut()) else {
            return 0;
        };
        subscription.deliveries += more;
        subscription.deliveries
    }

    /// Sends an event and returns the number of receivers. `data` is only called if there are any.
    pub(crate) fn emit(
        &mut self,
        name: &str,
        settings: &Settings,
        chrome: &mut Chrome,
        data: impl FnOnce(&Self) -> Value,
    ) -> usize {
        let hooks = &settings.config().hooks;
        let subscribers = self.ids(|client| client.subscription.as_ref().is_some_and(|own| own.is_subscribed(name)));
        if subscribers.is_empty() && hooks.iter().all(|hook| hook.event != name) {
            return 0;
        }
        let mut all = Map::new();
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |d| d.as_millis());
        all.insert("event".to_owned(), name.into());
        all.insert("time_ms".to_owned(), u64::try_from(now).unwrap_or(u64::MAX).into());
        all.insert("session".to_owned(), settings.name().into());
        if let Value::Object(fields) = data(self) {
            all.extend(fields);
        }
        let event = Value::Object(all);
        let line = event.to_string();
        subscribers.iter().for_each(|id| self.send_event(*id, &line));
        let hooks = Vec::from_iter(hooks.iter().filter(|hook| wanted(hook, &event)));
        hooks.iter().for_each(|hook| self.run_hook(hook, &event, &line, chrome));
        subscribers.len() + hooks.len()
    }

    fn send_event(&mut self, id: u32, line: &str) {
        let Some(c) = self.all.get_mut(&id) else { return };
        let gone = c.send(&ServerMsg::Event(line.to_owned())) == Connection::Closed || c.is_behind();
        self.finish_write(id, if gone { Connection::Closed } else { Connection::Open });
    }

    fn run_hook(&mut self, hook: &Hook, event: &Value, line: &str, chrome: &mut Chrome) {
        if let Some(text) = &hook.notify {
            let text = if text.is_empty() { "{event} {title}" } else { text };
            self.notify(Level::Info, &fill_template(text, event), chrome);
        }
        if let Some(run) = hook.run.as_ref().filter(|_| !qd_kit::guard::is_read_only()) {
            let mut env = self.variables();
            for (k, v) in event.as_object().into_iter().flatten() {
                env.push((format!("QD_{}", k.to_uppercase()), Some(plain(v).replace('\0', ""))));
            }
            shell_command::run(run, &[], &env, format!("{line}\n").into_bytes());
        }
    }

    /// Shows a notification on every client, and forwards it to their terminals (OSC 9).
    pub(crate) fn notify(&mut self, level: Level, text: &str, chrome: &mut Chrome) {
        chrome.broadcast(level, &notification_text(text));
        self.notify_terminals(text);
    }

    /// Sends a notification only to the clients' terminals (OSC 9).
    pub(crate) fn notify_terminals(&mut self, text: &str) {
        let text = notification_text(text);
        // Text that begins with a number would be one of ConEmu's commands.
        let is_ambiguous = text.starts_with(|c: char| c.is_ascii_digit());
        let sequence = format!("\x1b]9;{}{text}\x1b\\", if is_ambiguous { " " } else { "" });
        for client in self.attached_mut().filter(|client| !client.caps.ascii) {
            client.push_extra(sequence.as_bytes());
        }
    }

    pub(crate) fn ring_bell(&mut self) {
        self.attached_mut().for_each(|client| client.push_extra(b"\x07"));
    }

    /// Sends changed screens to subscribers, or limits `timeout` to when they are due.
    pub(crate) fn send_screens(&mut self, panes: &Panes, timeout: &mut Timeout) {
        for id in self.ids(|client| client.subscription.is_some()) {
            let Some(subscription) = self.get_mut(id).and_then(|client| client.subscription.as_mut()) else {
                continue;
            };
            let state = |pane: &u32| Some((PaneId(*pane), panes.get(PaneId(*pane))?.generation(panes.epoch())));
            let states = Vec::from_iter(subscription.wants.panes.iter().filter_map(state));
            let unsent = states.iter().filter(|state| !subscription.sent.contains(state));
            let (changed, now) = (Vec::from_iter(unsent.map(|state| state.0)), Instant::now());
            if changed.is_empty() {
                continue;
            }
            if subscription.next.is_some_and(|next| now < next) {
                timeout.limit_to(subscription.next);
                continue;
            }
            (subscription.sent, subscription.next) = (states, Some(now + SCREEN_INTERVAL));
            let screen = |pane| Some((pane, panes.pane(pane)?.screen_text()));
            for (pane, text) in changed.into_iter().filter_map(screen) {
                let event = json!({ "event": "pane-screen", "pane": pane.0, "lines": Vec::from_iter(text.lines()) });
                self.send_event(id, &event.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_fill_a_hook_s_text() {
        let event = json!({ "event": "command-ended", "exit": 1, "title": "make", "seconds": 12.5 });
        assert_eq!(
            fill_template("{title} ended with {exit}{nothing} {", &event),
            "make ended with 1 {"
        );
        let hook = |longer| Hook {
            event: "command-ended".to_owned(),
            run: None,
            notify: None,
            longer,
        };
        assert!(wanted(&hook(0), &event) && wanted(&hook(12), &event) && !wanted(&hook(13), &event));
    }
}
