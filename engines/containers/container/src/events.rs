//! Lifecycle events: read from a daemon or derived from two states, and described as records.

use bollard::models::EventMessage;
use qd_core::{RecordBuilder, Severity};

use crate::Container;

/// Something that happened to a container.
#[derive(Debug, Default)]
pub(crate) struct Event {
    pub(crate) id: String,
    /// The value of the record's `event` field. Empty for a change that only needs a new inspection.
    pub(crate) kind: &'static str,
    name: String,
    image: Option<String>,
    project: Option<String>,
    exit_code: Option<i64>,
    signal: Option<String>,
}

impl Event {
    /// Converts a daemon's event. Returns `None` if it changes nothing that is shown.
    pub(crate) fn from_message(message: EventMessage) -> Option<Self> {
        let (action, actor) = (message.action?, message.actor?);
        let kind = match action.split(':').next()? {
            "create" => "create",
            "start" => "start",
            "restart" => "restart",
            "die" | "died" => "exit",
            "kill" => "kill",
            "stop" => "stop",
            "oom" => "oom",
            "pause" => "pause",
            "unpause" => "unpause",
            "rename" => "rename",
            "destroy" | "remove" => "remove",
            "health_status" | "update" | "cleanup" | "restore" | "checkpoint" => "",
            _ => return None,
        };
        let mut attributes = actor.attributes.unwrap_or_default();
        let mut take = |name: &str| attributes.remove(name);
        let exit_code = take("exitCode").or_else(|| take("containerExitCode"));
        Some(Self {
            id: actor.id?,
            kind,
            name: take("name").unwrap_or_default(),
            image: take("image"),
            project: take("com.docker.compose.project"),
            exit_code: exit_code.and_then(|code| code.parse().ok()).filter(|_| kind == "exit"),
            signal: take("signal"),
        })
    }

    fn new(kind: &'static str, container: &Container) -> Self {
        Self {
            id: container.id.clone(),
            kind,
            name: container.name.clone(),
            image: Some(container.image.clone()),
            project: container.project.clone(),
            exit_code: container.exit_code.filter(|_| kind == "exit"),
            signal: None,
        }
    }

    /// Returns the change of health. Podman sends an event for every check, so events do not show it.
    pub(crate) fn from_health(before: Option<&Container>, after: &Container) -> Option<Self> {
        let kind = ["healthy", "unhealthy"]
            .into_iter()
            .find(|kind| after.health.as_deref() == Some(kind))?;
        (before.is_none_or(|before| before.health != after.health)).then(|| Self::new(kind, after))
    }

    /// Returns the events between two states, for an endpoint that sends none.
    pub(crate) fn from_change(before: Option<&Container>, after: Option<&Container>) -> Vec<Self> {
        let Some(after) = after else {
            return Vec::from_iter(before.map(|before| Self::new("remove", before)));
        };
        let was = |state: &str| before.is_some_and(|before| before.state == state);
        let has_started = after.started != before.and_then(|before| before.started);
        let has_exited = !after.is_active() && (has_started || before.is_some_and(Container::is_active));
        let changes = [
            ("create", before.is_none()),
            ("start", has_started),
            ("pause", after.state == "paused" && !was("paused")),
            ("unpause", after.state == "running" && was("paused") && !has_started),
            ("exit", has_exited),
        ];
        let kinds = changes.into_iter().filter(|(_, has_happened)| *has_happened);
        kinds.map(|(kind, _)| Self::new(kind, after)).collect()
    }

    /// Returns whether it shows that a user is stopping the container.
    pub(crate) fn is_stop_request(&self) -> bool {
        self.kind == "stop" || self.kind == "kill" && matches!(self.signal.as_deref(), None | Some("9" | "15"))
    }

    /// Returns the severity and the message. `container` is the state after the event.
    pub(crate) fn describe(&self, container: Option<&Container>, is_stopping: bool) -> Option<(Severity, String)> {
        let is_oom = container.is_some_and(|container| container.is_oom_killed && !container.is_active());
        let (severity, text) = match (self.kind, self.exit_code) {
            ("", _) => return None,
            ("exit", Some(0)) => (Severity::Info, "exited with code 0".to_owned()),
            ("exit", Some(code)) if is_oom => (Severity::Error, format!("exited with code {code}: out of memory")),
            ("exit", Some(code @ (137 | 143))) if is_stopping => {
                (Severity::Info, format!("exited with code {code} on request"))
            }
            ("exit", Some(code)) => (Severity::Warn, format!("exited with code {code}")),
            ("exit", None) => (Severity::Warn, "exited with an unknown code".to_owned()),
            ("oom", _) => (Severity::Error, "ran out of memory".to_owned()),
            ("unhealthy", _) => {
                let output = container.and_then(|container| container.health_output.as_ref()?.lines().next_back());
                let output = output.map(|line| format!(": {line:.200}")).unwrap_or_default();
                (Severity::Warn, format!("is unhealthy{output}"))
            }
            ("healthy", _) => (Severity::Info, "is healthy".to_owned()),
            ("kill", _) => {
                let signal = self
                    .signal
                    .as_ref()
                    .map_or("a signal".to_owned(), |n| format!("signal {n}"));
                (Severity::Info, format!("was sent {signal}"))
            }
            ("stop", _) => (Severity::Info, "stopped".to_owned()),
            (verb, _) => (Severity::Info, format!("{}ed", verb.trim_end_matches('e'))),
        };
        Some((severity, format!("container {} {text}", self.name)))
    }

    pub(crate) fn add_fields(&self, record: RecordBuilder) -> RecordBuilder {
        let mut record = (record.field("event", self.kind))
            .field("container", self.name.as_str())
            .field("container_id", self.id.as_str());
        let optional: [(_, qd_core::Value); 3] = [
            ("image", self.image.as_deref().into()),
            ("project", self.project.as_deref().into()),
            ("exit_code", self.exit_code.into()),
        ];
        for (name, value) in optional.into_iter().filter(|(_, value)| *value != qd_core::Value::Null) {
            record = record.field(name, value);
        }
        record
    }
}
