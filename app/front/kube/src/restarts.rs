//! Records a pane's restarts of workloads, and then whether each workload has recovered.

use std::{
    collections::HashMap,
    sync::{Arc, mpsc},
};

use qd_bus::Outlet;
use qd_core::{RecordBuilder, Severity, Timestamp};
use qd_kit::{Context, View, format};
use qd_kube::{ChangePlan, Error, ObjectRef, RecoveryOutcome, RecoveryWatch};
use qd_kube_client::{Client, ClusterRef};
use qd_os::text::escape_line;
use qd_pane::OpenContext;
use tokio::task::AbortHandle;

use crate::task::Spawner;

/// Returns the sentences to show before a change: its consequences, and the command that equals it.
pub(crate) fn notes(plan: &ChangePlan) -> Vec<String> {
    let command = plan.command.iter().map(|command| format!("Same as: {command}"));
    plan.notes.iter().cloned().chain(command).collect()
}

/// The result of a restart, as a pane shows it.
pub(crate) struct RecoveryMessage {
    outcome: RecoveryOutcome,
    text: String,
    time: Timestamp,
}

impl RecoveryMessage {
    pub(crate) fn show<V: View>(&self, cx: &mut Context<V>) {
        // It stays until the next key, by when it may be out of date.
        let text = format!("{} {}", format::clock(self.time), escape_line(&self.text));
        cx.announce(match self.outcome {
            RecoveryOutcome::Recovered => Ok(text),
            _ => Err(text),
        });
    }
}

/// The restarts of one pane. A watch ends by itself within minutes, so it outlasts the pane and still gets recorded.
pub(crate) struct RestartLog {
    spawner: Spawner,
    outlet: Arc<Outlet>,
    sender: mpsc::Sender<RecoveryMessage>,
    messages: mpsc::Receiver<RecoveryMessage>,
    /// By the workload's UID.
    watches: HashMap<String, AbortHandle>,
}

/// Starts a record about a workload. `service` is the name that its incidents have.
fn workload_record(outlet: &Outlet, severity: Severity, event: &'static str, workload: &ObjectRef) -> RecordBuilder {
    outlet
        .record(severity)
        .field("event", event)
        .field("service", workload.name.as_str())
        .field("object", workload.label())
        .field("namespace", workload.namespace.as_str())
        .field("context", workload.context.as_str())
}

impl RestartLog {
    pub(crate) fn new(context: &OpenContext<'_>) -> Self {
        let (sender, messages) = mpsc::channel();
        Self {
            spawner: Spawner::new(context),
            outlet: Arc::clone(context.outlet),
            sender,
            messages,
            watches: HashMap::new(),
        }
    }

    /// Records a confirmed restart, and watches the workload unless the request has failed.
    pub(crate) fn add(&mut self, cluster: &ClusterRef, workload: &ObjectRef, command: &str, error: Option<&Error>) {
        let object = format!(
            "{} in namespace {} of context {}",
            workload.label(),
            workload.namespace,
            workload.context
        );
        let (severity, body) = match error {
            None => (Severity::Info, format!("restarted {object}")),
            Some(error) => (Severity::Warn, format!("cannot restart {object}: {error}")),
        };
        let record = workload_record(&self.outlet, severity, "change", workload)
            .field("verb", "restart")
            .field("command", command)
            .field("status", i64::from(error.is_some()));
        self.outlet.publish([record.body(body).finish()]);
        if error.is_none() {
            self.watch(cluster.clone(), workload.clone());
        }
    }

    fn watch(&mut self, cluster: ClusterRef, workload: ObjectRef) {
        let uid = workload.uid.clone();
        let outlet = Arc::clone(&self.outlet);
        let sender = self.sender.clone();
        let wake = self.spawner.wake.clone();
        let task = self.spawner.runtime.spawn(async move {
            let report = |outcome: RecoveryOutcome, text: String| {
                let severity = if outcome == RecoveryOutcome::Recovered {
                    Severity::Info
                } else {
                    Severity::Warn
                };
                let record =
                    workload_record(&outlet, severity, "recovery", &workload).field("outcome", outcome.as_str());
                outlet.publish([record.body(text.as_str()).finish()]);
                let time = qd_kit::now().at;
                let _pane_closed = sender.send(RecoveryMessage { outcome, text, time });
                wake();
            };
            match Client::connect_to(&cluster.config, Some(cluster.id)).await {
                Ok(client) => {
                    let mut watch = RecoveryWatch::new(client, workload.clone());
                    while let Some(recovery) = watch.next_report().await {
                        report(recovery.outcome, recovery.text);
                    }
                }
                Err(error) => report(
                    RecoveryOutcome::Unknown,
                    format!("cannot tell whether {} has recovered: {error}", workload.label()),
                ),
            }
        });
        self.watches.retain(|_, watch| !watch.is_finished());
        if let Some(earlier) = self.watches.insert(uid, task.abort_handle()) {
            earlier.abort();
        }
    }

    /// Returns the latest message that has not been shown.
    pub(crate) fn take_message(&mut self) -> Option<RecoveryMessage> {
        self.messages.try_iter().last()
    }
}
