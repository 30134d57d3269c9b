//! The host engine in the root view. The helper samples and applies the rules, and the session receives the results.

use std::{io, sync::Arc, time::Instant};

use qd_core::{Clock, RealClock, Timestamp};
use qd_diagnosis::{Condition, Entity, Window};
use qd_facts::{FactDecoder, FactEncoder};
use qd_history::second_of;
use qd_history_store::HistoryStore;
use qd_host_discovery as discovery;
use qd_host_model::{Change, ChangeKind, Container, Finding, FindingEvent, ProcessId, Sample, Volume};
use qd_root::{Channel, Connection, HostRequest};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Inspector, Monitor, Tracing, Update, engine::next_sample, service_history::HistoryLink};

/// The most conditions that the session sends after a sample. Its message fits into the socket, so neither side waits for the other.
const MAX_CONDITION_BYTES: usize = 96 << 10;

type Conditions = Vec<(Entity, Arc<Condition>)>;

/// The result of one sample in the helper.
#[derive(Serialize, Deserialize)]
pub(crate) struct RootUpdate {
    pub(crate) sample: Arc<Sample>,
    pub(crate) findings: Vec<Arc<Finding>>,
    events: Vec<WireEvent>,
    /// The recent changes, if they differ from those that were last sent.
    changes: Option<Vec<WireChange>>,
    /// An entry of a [`FactEncoder`]. It must stay last: an older session ignores it, and an older helper omits it.
    #[serde(deserialize_with = "empty_if_missing")]
    facts: Vec<u8>,
}

/// The helper's message after each sample. An older session reads only its update, and an older helper sends only that.
#[derive(Serialize, Deserialize)]
pub(crate) struct HelperMessage {
    pub(crate) update: RootUpdate,
    /// A list of [`WireContainer`] as JSON.
    #[serde(deserialize_with = "empty_if_missing")]
    containers: Vec<u8>,
    /// A message of a [`HistoryLink`]. It is empty until the session has sent one.
    #[serde(deserialize_with = "empty_if_missing")]
    pub(crate) history: Vec<u8>,
    /// [`Sample::applications`] as JSON.
    #[serde(deserialize_with = "empty_if_missing")]
    applications: Vec<u8>,
}

/// The session's message after a sample. An older helper reads only its conditions, and an older session sends only those.
#[derive(Serialize, Deserialize)]
struct SessionMessage {
    /// [`Conditions`] as JSON.
    conditions: String,
    /// A message of a [`HistoryLink`].
    #[serde(deserialize_with = "empty_if_missing")]
    history: Vec<u8>,
}

/// The names of a container, and the paths that lead to its configuration.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct WireContainer {
    id: String,
    name: String,
    project: Option<String>,
    service: Option<String>,
    project_directory: Option<String>,
    compose_files: Vec<String>,
    compose_env_files: Vec<String>,
    /// The source and the destination of each bind mount.
    binds: Vec<(String, String)>,
}

impl HelperMessage {
    fn new(update: RootUpdate, containers: &[Arc<Container>], history: Vec<u8>) -> Self {
        let to_wire = |container: &Arc<Container>| WireContainer {
            id: container.id.clone(),
            name: container.name.clone(),
            project: container.project.clone(),
            service: container.service.clone(),
            project_directory: container.project_directory.clone(),
            compose_files: container.compose_files.clone(),
            compose_env_files: container.compose_env_files.clone(),
            binds: (container.volumes.iter().filter(|volume| volume.is_bind))
                .map(|volume| (volume.source.clone(), volume.destination.clone()))
                .collect(),
        };
        let containers = serde_json::to_vec(&Vec::from_iter(containers.iter().map(to_wire))).unwrap_or_default();
        Self {
            applications: serde_json::to_vec(&update.sample.applications()).unwrap_or_default(),
            update,
            containers,
            history,
        }
    }

    /// Receives the next message.
    pub(crate) fn receive(channel: &Channel) -> io::Result<Self> {
        Ok(channel.receive::<Self>()?.with_applications())
    }

    fn with_applications(mut self) -> Self {
        let applications = serde_json::from_slice(&self.applications).unwrap_or_default();
        Arc::make_mut(&mut self.update.sample).restore_applications(applications);
        self
    }

    pub(crate) fn containers(&self) -> Vec<Arc<Container>> {
        let bind = |(source, destination): (String, String)| Volume {
            source,
            destination,
            is_bind: true,
            ..Volume::default()
        };
        let from_wire = |wire: WireContainer| {
            Arc::new(Container {
                id: wire.id,
                name: wire.name,
                project: wire.project,
                service: wire.service,
                project_directory: wire.project_directory,
                compose_files: wire.compose_files,
                compose_env_files: wire.compose_env_files,
                volumes: wire.binds.into_iter().map(bind).collect(),
                ..Container::default()
            })
        };
        let listed: Vec<WireContainer> = serde_json::from_slice(&self.containers).unwrap_or_default();
        listed.into_iter().map(from_wire).collect()
    }
}

fn empty_if_missing<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    Vec::deserialize(input).or(Ok(Vec::new()))
}

#[derive(Serialize, Deserialize)]
enum WireEvent {
    Began(Arc<Finding>),
    Ended(Arc<Finding>),
}

#[derive(Serialize, Deserialize)]
struct WireChange {
    time: Timestamp,
    kind: String,
    subject: String,
    summary: String,
}

impl RootUpdate {
    pub(crate) fn new(update: &Update, changes: Option<&[Change]>, facts: Vec<u8>) -> Self {
        let event = |event: &FindingEvent| match event {
            FindingEvent::Began(finding) => WireEvent::Began(Arc::clone(finding)),
            FindingEvent::Ended(finding) => WireEvent::Ended(Arc::clone(finding)),
        };
        let change = |change: &Change| WireChange {
            time: change.time,
            kind: change.kind.as_str().to_owned(),
            subject: change.subject.clone(),
            summary: change.summary.clone(),
        };
        Self {
            sample: Arc::clone(&update.state.sample),
            findings: update.state.findings.clone(),
            events: update.events.iter().map(event).collect(),
            changes: changes.map(|changes| changes.iter().map(change).collect()),
            facts,
        }
    }

    pub(crate) fn window(&self, decoder: &mut FactDecoder) -> Option<Window> {
        decoder.decode(&self.facts).ok()?.pop()
    }

    pub(crate) fn take_events(&mut self) -> Vec<FindingEvent> {
        let event = |event| match event {
            WireEvent::Began(finding) => FindingEvent::Began(finding),
            WireEvent::Ended(finding) => FindingEvent::Ended(finding),
        };
        self.events.drain(..).map(event).collect()
    }

    pub(crate) fn take_changes(&mut self) -> Option<Arc<[Change]>> {
        let change = |change: WireChange| {
            let kind = ChangeKind::ALL.iter().find(|kind| kind.as_str() == change.kind)?;
            Some(Change::new(change.time, *kind, change.subject, change.summary))
        };
        Some(self.changes.take()?.into_iter().filter_map(change).collect())
    }
}

/// Requests the helper's updates. `QD_HOST_TRACE=off` is passed on, since the helper ignores the environment.
pub(crate) fn watch(helper: &Connection) -> io::Result<Channel> {
    let may_trace = matches!(std::env::var("QD_HOST_TRACE").as_deref(), Err(_) | Ok("" | "always"));
    helper.host(HostRequest::Watch { may_trace })
}

/// Sends the helper the conditions of the session's panes and the message of its [`HistoryLink`], unless they equal `sent`
/// and that is empty. The least severe conditions give way.
pub(crate) fn reply(channel: &Channel, sent: &mut Conditions, history: Vec<u8>) -> io::Result<()> {
    let mut conditions = qd_facts::reported_conditions();
    if conditions == *sent && history.is_empty() {
        return Ok(());
    }
    sent.clone_from(&conditions);
    conditions.sort_by_key(|(_, it)| std::cmp::Reverse(it.severity));
    loop {
        let json = serde_json::to_string(&conditions)?;
        if json.len() <= MAX_CONDITION_BYTES {
            return channel.respond(Ok(SessionMessage {
                conditions: json,
                history,
            }));
        }
        conditions.truncate(conditions.len() / 2);
    }
}

/// Returns a sample from the helper, with the owners of all sockets, while the root view is on.
pub fn root_sample() -> Option<Arc<Sample>> {
    let channel = qd_root::current()?.host(HostRequest::Watch { may_trace: false }).ok()?;
    // The owners are read in the background, and may miss the first sample.
    channel.receive::<RootUpdate>().ok()?;
    Some(HelperMessage::receive(&channel).ok()?.update.sample)
}

/// Serves a session's request inside the root helper. Fails when the request does, or the session closes the channel.
pub fn serve_root_request(request: HostRequest, channel: &Channel) -> io::Result<()> {
    let id = |pid, start_ticks| ProcessId { pid, start_ticks };
    match request {
        HostRequest::Watch { may_trace } => {
            let tracing = if may_trace { Tracing::OnSymptoms } else { Tracing::Off };
            stream_updates(tracing, channel)
        }
        HostRequest::Inspect(pid, ticks) => channel.respond(Ok(discovery::inspect(id(pid, ticks))?)),
        HostRequest::FindLogs(pid, ticks) => channel.respond(Ok(discovery::log_sources(id(pid, ticks))?)),
        HostRequest::Signal(pid, ticks, number) => {
            let signal = discovery::Signal::from_named_raw(number).ok_or(io::ErrorKind::InvalidInput)?;
            discovery::signal(id(pid, ticks), signal)?;
            channel.respond(Ok(()))
        }
        HostRequest::Secrets => qd_root::secrets::serve(channel, crate::read_all_service_secrets),
    }
}

fn stream_updates(tracing: Tracing, channel: &Channel) -> io::Result<()> {
    let (mut inspector, mut monitor, clock) = (Inspector::default(), Monitor::default(), RealClock::new());
    inspector.diagnose(tracing);
    inspector.keep_history();
    let mut link = None::<HistoryLink>;
    let (mut due, mut sent_changes) = (Instant::now(), None::<Arc<[Change]>>);
    let (mut encoder, mut conditions) = (FactEncoder::default(), Conditions::new());
    // Only this process knows the secrets of other users' services.
    let redactor = qd_redact::Redactor::default().with_known_values();
    loop {
        let (started, mono) = (Instant::now(), clock.mono());
        let (sample, mut evidence) = inspector.inspect();
        evidence.conditions.extend_from_slice(&conditions);
        let update = monitor.update(sample, &evidence, mono);
        let changes = inspector.changes();
        let is_sent = (sent_changes.replace(Arc::clone(changes))).is_some_and(|sent| Arc::ptr_eq(&sent, changes));
        // Without facts, the session shows the findings but no green verdict.
        let facts = encoder
            .encode(std::slice::from_ref(monitor.window()), Some(&redactor))
            .unwrap_or_default();
        let update_message = RootUpdate::new(&update, (!is_sent).then_some(&changes[..]), facts);
        let history = link.as_mut().map(HistoryLink::message).unwrap_or_default();
        channel.respond(Ok(HelperMessage::new(update_message, &evidence.containers, history)))?;
        due = next_sample(due, &update, started);
        while channel.wait(due.saturating_duration_since(Instant::now())) {
            let message: SessionMessage = channel.receive()?;
            conditions = serde_json::from_str(&message.conditions)?;
            if !message.history.is_empty() {
                let now = second_of(update.state.sample.time);
                let connect = || HistoryLink::for_helper(HistoryStore::global(), now, redactor.clone());
                link.get_or_insert_with(connect).receive(&message.history, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sessions_history_is_optional_for_either_side() {
        let message = SessionMessage {
            conditions: "[]".to_owned(),
            history: vec![b'\n'],
        };
        let older: String = postcard::from_bytes(&postcard::to_vec(&message).unwrap()).unwrap();
        let newer: SessionMessage = postcard::from_bytes(&postcard::to_vec(&older).unwrap()).unwrap();
        assert_eq!((newer.conditions, newer.history), (message.conditions, Vec::new()));
    }

    #[test]
    fn applications_reach_the_session_and_an_older_helper_sends_none() {
        let mut sample = Sample::default();
        sample.processes.push(Arc::default());
        let applications = vec![(ProcessId::default(), Arc::<str>::from("blog"))];
        sample.restore_applications(applications.clone());
        let update = RootUpdate {
            sample: Arc::new(sample),
            findings: Vec::new(),
            events: Vec::new(),
            changes: None,
            facts: Vec::new(),
        };
        let older = postcard::to_vec(&update).unwrap();
        let newer = postcard::to_vec(&HelperMessage::new(update, &[], Vec::new())).unwrap();
        for (bytes, expected) in [(older, Vec::new()), (newer, applications)] {
            let message = postcard::from_bytes::<HelperMessage>(&bytes)
                .unwrap()
                .with_applications();
            assert_eq!(message.update.sample.applications(), expected);
        }
    }

    #[test]
    fn facts_pass_through_postcard_and_either_side_may_be_older() {
        type OlderUpdate = (Sample, Vec<Finding>, Vec<WireEvent>, Option<Vec<WireChange>>);
        let mut monitor = Monitor::default();
        let (sample, evidence) = Inspector::default().inspect();
        let update = monitor.update(sample, &evidence, RealClock::new().mono());
        let facts = FactEncoder::default()
            .encode(std::slice::from_ref(monitor.window()), None)
            .unwrap();
        let bytes = postcard::to_vec(&RootUpdate::new(&update, None, facts)).unwrap();
        let window = |bytes: &[u8]| {
            postcard::from_bytes::<RootUpdate>(bytes)
                .unwrap()
                .window(&mut FactDecoder::default())
        };
        assert_eq!(window(&bytes).as_ref(), Some(&**monitor.window()));
        let older: OlderUpdate = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(window(&postcard::to_vec(&older).unwrap()), None);
    }
}
