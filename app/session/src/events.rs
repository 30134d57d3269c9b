//! Session events for subscribers (`qd subscribe`) and hooks. An event is only built if one of them wants it. A
//! subscriber that stops reading is disconnected, so the session never waits.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use qd_config::Hook;
use qd_mux::PaneId;
use qd_proto::{ServerMsg, Subscribe};
use serde_json::{Map, Value, json};

use crate::{
    client::{Connection, Stage},
    messages::Level,
    session::Session,
};

const SCREEN_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Subscription {
    wants: Subscribe,
    /// The last generation sent of each pane.
    sent: Vec<(PaneId, u64)>,
    next: Option<Instant>,
    /// The pipe's name and source pane, for `qd pipe`.
    pub(crate) pipe: Option<(String, Option<u32>)>,
    /// The number of deliveries of the pipe's messages.
    pub(crate) deliveries: usize,
}

impl Subscription {
    pub(crate) fn new(wants: Subscribe) -> Self {
        Self {
            wants,
            ..Self::default()
        }
    }

    pub(crate) fn for_pipe(name: String, from: Option<u32>) -> Self {
        Self {
            pipe: Some((name, from)),
            ..Self::default()
        }
    }

    fn is_subscribed(&self, event: &str) -> bool {
        let named = self.wants.events.iter().any(|e| e == event);
        self.pipe.is_none() && (named || self.wants.events.is_empty() && self.wants.panes.is_empty())
    }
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

pub(crate) fn opened_fields(spec: &qd_mux::PaneSpec) -> Value {
    json!({ "kind": spec.kind, "command": spec.command, "cwd": spec.cwd })
}

fn plain(v: &Value) -> String {
    match v {
        Value::Null => String::new(),
        Value::String(s) => s.clone(),
        other => other.to_string(),
    }
}

fn wanted(hook: &Hook, event: &Value) -> bool {
    hook.event == event["event"] && event["seconds"].as_f64().unwrap_or(0.0) >= f64::from(hook.longer)
}

impl Session {
    /// Sends an event and returns the number of receivers. `data` is only called if there are any.
    pub(crate) fn emit(&mut self, name: &str, data: impl FnOnce(&Self) -> Value) -> usize {
        let hooked = self.config.hooks.iter().any(|h| h.event == name);
        let is_subscribed = |c: &crate::client::Client| c.subscription.as_ref().is_some_and(|e| e.is_subscribed(name));
        let listeners: Vec<u32> = self
            .clients
            .values()
            .filter(|c| is_subscribed(c))
            .map(|c| c.id)
            .collect();
        if !hooked && listeners.is_empty() {
            return 0;
        }
        let mut all = Map::new();
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |d| d.as_millis());
        all.insert("event".to_owned(), name.into());
        all.insert("time_ms".to_owned(), u64::try_from(now).unwrap_or(u64::MAX).into());
        all.insert("session".to_owned(), self.name.clone().into());
        if let Value::Object(fields) = data(self) {
            all.extend(fields);
        }
        let event = Value::Object(all);
        let line = event.to_string();
        for id in &listeners {
            self.send_event(*id, &line);
        }
        let hooks: Vec<Hook> = self
            .config
            .hooks
            .iter()
            .filter(|h| wanted(h, &event))
            .cloned()
            .collect();
        for hook in &hooks {
            self.run_hook(hook, &event, &line);
        }
        listeners.len() + hooks.len()
    }

    /// Sends an event with a pane's ID, title and tab.
    pub(crate) fn emit_pane(&mut self, name: &str, id: PaneId, mut more: Value) {
        self.emit(name, |s| {
            let info = s.model.pane(id);
            more["pane"] = id.0.into();
            more["title"] = info.map(|i| i.label()).unwrap_or_default().into();
            more["tab"] = s.model.pane_tab(id).map(|t| t.0).into();
            more
        });
    }

    fn send_event(&mut self, id: u32, line: &str) {
        let Some(c) = self.clients.get_mut(&id) else { return };
        let gone = c.send(&ServerMsg::Event(line.to_owned())) == Connection::Closed || c.is_behind();
        self.after_client(id, gone);
    }

    fn run_hook(&mut self, hook: &Hook, event: &Value, line: &str) {
        if let Some(text) = &hook.notify {
            let text = if text.is_empty() {
                "{event} {title}"
            } else {
                text.as_str()
            };
            self.notify("", &fill_template(text, event));
        }
        if let Some(run) = &hook.run {
            let mut env = self.env.client_vars();
            for (k, v) in event.as_object().into_iter().flatten() {
                env.push((format!("QD_{}", k.to_uppercase()), Some(plain(v).replace('\0', ""))));
            }
            crate::shell_command::run(run, &[], &env, format!("{line}\n").into_bytes());
        }
    }

    /// Shows a notification on every client, and forwards it to their terminals (OSC 9).
    pub(crate) fn notify(&mut self, title: &str, body: &str) {
        self.notify_as(Level::Info, title, body);
    }

    /// Like [`Session::notify`], with a level.
    pub(crate) fn notify_as(&mut self, level: Level, title: &str, body: &str) {
        let text = if title.is_empty() {
            body.to_owned()
        } else {
            format!("{title}: {body}")
        };
        let text: String = text.chars().filter(|c| !c.is_control()).take(1024).collect();
        self.broadcast(level, &text);
        // Text that begins with a number would be one of ConEmu's commands.
        let text = if text.starts_with(|c: char| c.is_ascii_digit()) {
            format!(" {text}")
        } else {
            text
        };
        for c in self.clients.values_mut().filter(|c| c.is_attached() && !c.caps.ascii) {
            c.push_extra(format!("\x1b]9;{text}\x1b\\").as_bytes());
        }
    }

    pub(crate) fn listen(&mut self, id: u32, subscription: Subscription) {
        if let Some(c) = self.clients.get_mut(&id) {
            c.subscription = Some(Box::new(subscription));
            c.stage = Stage::Listening;
        }
    }

    /// Sends changed screens to subscribers. Returns the time until more are due.
    pub(crate) fn send_screens(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let mut wait: Option<Duration> = None;
        let ids: Vec<u32> = self
            .clients
            .values()
            .filter(|c| c.subscription.is_some())
            .map(|c| c.id)
            .collect();
        for id in ids {
            let Some(subscription) = self.clients.get(&id).and_then(|c| c.subscription.as_ref()) else {
                continue;
            };
            let state = |p: &u32| Some((PaneId(*p), self.slots.get(&PaneId(*p))?.generation));
            let panes: Vec<(PaneId, u64)> = subscription.wants.panes.iter().filter_map(state).collect();
            let changed: Vec<PaneId> = panes
                .iter()
                .filter(|p| !subscription.sent.contains(p))
                .map(|p| p.0)
                .collect();
            if changed.is_empty() {
                continue;
            }
            if let Some(left) = subscription
                .next
                .and_then(|t| t.checked_duration_since(now))
                .filter(|d| !d.is_zero())
            {
                wait = Some(wait.map_or(left, |w| w.min(left)));
                continue;
            }
            if let Some(subscription) = self.clients.get_mut(&id).and_then(|c| c.subscription.as_mut()) {
                subscription.sent = panes;
                subscription.next = Some(now + SCREEN_INTERVAL);
            }
            for pane in changed {
                let Some(s) = self.slots.get(&pane) else { continue };
                let text = s.pane.screen_text();
                let lines: Vec<&str> = text.lines().collect();
                let event = json!({ "event": "pane-screen", "pane": pane.0, "lines": lines });
                self.send_event(id, &event.to_string());
            }
        }
        wait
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
