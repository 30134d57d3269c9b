//! What happens in the session, told to those who listen (`qd subscribe`) and to the hooks of the configuration. An event is
//! made only when somebody wants it. A listener that does not read is let go: the session never waits for one.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use qd_config::Hook;
use qd_mux::PaneId;
use qd_proto::{ServerMsg, Subscribe};
use serde_json::{Map, Value, json};

use crate::{
    client::{Got, Stage},
    messages::Level,
    session::Session,
};

/// The shortest time between two tellings of a pane's screen.
const SCREEN_PACE: Duration = Duration::from_millis(100);

/// What a listener hears.
#[derive(Debug, Default)]
pub(crate) struct Ears {
    wants: Subscribe,
    /// The state of each pane that was told last.
    told: Vec<(PaneId, u64)>,
    next: Option<Instant>,
    /// The name and the pane of one that speaks instead.
    pub(crate) pipe: Option<(String, Option<u32>)>,
    /// How often that was heard.
    pub(crate) heard: usize,
}

impl Ears {
    pub(crate) fn new(wants: Subscribe) -> Self {
        Self {
            wants,
            ..Self::default()
        }
    }

    pub(crate) fn speaker(name: String, from: Option<u32>) -> Self {
        Self {
            pipe: Some((name, from)),
            ..Self::default()
        }
    }

    fn hears(&self, event: &str) -> bool {
        let named = self.wants.events.iter().any(|e| e == event);
        self.pipe.is_none() && (named || self.wants.events.is_empty() && self.wants.panes.is_empty())
    }
}

/// What a hook's text says of an event: `{field}` is that field.
fn filled(text: &str, event: &Value) -> String {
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

fn wanted(hook: &Hook, event: &Value) -> bool {
    hook.event == event["event"] && event["seconds"].as_f64().unwrap_or(0.0) >= f64::from(hook.longer)
}

impl Session {
    /// Tells that something happened; `data` is asked for its fields when somebody wants to know. Gives how many do.
    pub(crate) fn emit(&mut self, name: &str, data: impl FnOnce(&Self) -> Value) -> usize {
        let hooked = self.config.hooks.iter().any(|h| h.event == name);
        let heard = |c: &crate::client::Client| c.ears.as_ref().is_some_and(|e| e.hears(name));
        let listeners: Vec<u32> = self.clients.values().filter(|c| heard(c)).map(|c| c.id).collect();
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
            self.tell_listener(*id, &line);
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

    /// An event of a pane, with what it is known by.
    pub(crate) fn emit_pane(&mut self, name: &str, id: PaneId, mut more: Value) {
        self.emit(name, |s| {
            let info = s.model.pane(id);
            more["pane"] = id.0.into();
            more["title"] = info.map(|i| i.label()).unwrap_or_default().into();
            more["tab"] = s.model.pane_tab(id).map(|t| t.0).into();
            more
        });
    }

    fn tell_listener(&mut self, id: u32, line: &str) {
        let Some(c) = self.clients.get_mut(&id) else { return };
        let gone = c.send(&ServerMsg::Event(line.to_owned())) == Got::Gone || c.is_behind();
        self.after_client(id, gone);
    }

    fn run_hook(&mut self, hook: &Hook, event: &Value, line: &str) {
        if let Some(text) = &hook.notify {
            let text = if text.is_empty() {
                "{event} {title}"
            } else {
                text.as_str()
            };
            self.notify("", &filled(text, event));
        }
        if let Some(run) = &hook.run {
            let mut env = self.env.brought();
            for (k, v) in event.as_object().into_iter().flatten() {
                env.push((format!("QD_{}", k.to_uppercase()), Some(plain(v).replace('\0', ""))));
            }
            crate::beside::run(run, &[], &env, format!("{line}\n").into_bytes());
        }
    }

    /// Shows a notification to everybody, and hands it to their terminals (OSC 9).
    pub(crate) fn notify(&mut self, title: &str, body: &str) {
        self.notify_as(Level::Info, title, body);
    }

    /// The same, of any level.
    pub(crate) fn notify_as(&mut self, level: Level, title: &str, body: &str) {
        let text = if title.is_empty() {
            body.to_owned()
        } else {
            format!("{title}: {body}")
        };
        let text: String = text.chars().filter(|c| !c.is_control()).take(1024).collect();
        self.tell(level, &text);
        // Text that begins with a number would be one of ConEmu's commands.
        let said = if text.starts_with(|c: char| c.is_ascii_digit()) {
            format!(" {text}")
        } else {
            text
        };
        for c in self.clients.values_mut().filter(|c| c.is_attached() && !c.caps.ascii) {
            c.push_extra(format!("\x1b]9;{said}\x1b\\").as_bytes());
        }
    }

    /// Somebody wants to hear, or to speak.
    pub(crate) fn listen(&mut self, id: u32, ears: Ears) {
        if let Some(c) = self.clients.get_mut(&id) {
            c.ears = Some(Box::new(ears));
            c.stage = Stage::Listening;
        }
    }

    /// Tells listeners of the screens that changed; gives when to come again.
    pub(crate) fn tell_screens(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let mut wait: Option<Duration> = None;
        let ids: Vec<u32> = self
            .clients
            .values()
            .filter(|c| c.ears.is_some())
            .map(|c| c.id)
            .collect();
        for id in ids {
            let Some(ears) = self.clients.get(&id).and_then(|c| c.ears.as_ref()) else {
                continue;
            };
            let state = |p: &u32| Some((PaneId(*p), self.slots.get(&PaneId(*p))?.generation));
            let panes: Vec<(PaneId, u64)> = ears.wants.panes.iter().filter_map(state).collect();
            let changed: Vec<PaneId> = panes.iter().filter(|p| !ears.told.contains(p)).map(|p| p.0).collect();
            if changed.is_empty() {
                continue;
            }
            if let Some(left) = ears
                .next
                .and_then(|t| t.checked_duration_since(now))
                .filter(|d| !d.is_zero())
            {
                wait = Some(wait.map_or(left, |w| w.min(left)));
                continue;
            }
            if let Some(ears) = self.clients.get_mut(&id).and_then(|c| c.ears.as_mut()) {
                ears.told = panes;
                ears.next = Some(now + SCREEN_PACE);
            }
            for pane in changed {
                let Some(s) = self.slots.get(&pane) else { continue };
                let text = s.pane.screen_text();
                let lines: Vec<&str> = text.lines().collect();
                let event = json!({ "event": "pane-screen", "pane": pane.0, "lines": lines });
                self.tell_listener(id, &event.to_string());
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
            filled("{title} ended with {exit}{nothing} {", &event),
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
