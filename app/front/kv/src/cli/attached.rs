//! Runs the pane's engine for the duration of one command.

use std::{
    io::{self, IsTerminal, Write},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_command::Failure;
use qd_core::{RealClock, SourceId, Supervisor};
use qd_kv_external::etcd::Attachment;
use qd_kv_view::{Action, Answer, ClusterStatus, Command, Confirmation, Observations, Writes};

use super::{args::StoreArgs, store::etcd_failure};
use crate::engine::StoreEngine;

/// The longest wait for the first results of all probes.
const STATUS_TIMEOUT: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An etcd or TiKV whose status has been read.
pub(super) struct Attached {
    pub(super) status: Arc<ClusterStatus>,
    pub(super) seen: Arc<Observations>,
    pub(super) engine: StoreEngine,
    _supervisor: Supervisor,
    pub(super) runtime: tokio::runtime::Runtime,
}

impl Attached {
    /// Polls the cluster. An unreachable one has a status too.
    pub(super) fn open(store: &StoreArgs) -> Result<Self, Failure> {
        let (runtime, source) = (super::runtime(1)?, SourceId::new("kv"));
        let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
        // Creating a client validates the endpoints and TLS files.
        let engine = if runtime
            .block_on(async { store.etcd(qd_kv_model::Space::Txn) })?
            .is_some()
        {
            let mut attachment = Attachment::default();
            (attachment.tunnel, attachment.is_status_only) = (store.tunnel(), true);
            StoreEngine::etcd(&supervisor, source, store.etcd_config()?, attachment)?
        } else {
            let config = qd_kv_external::tikv::Config {
                endpoints: store.at.pd.clone(),
                tls: store.at.tls.files(),
                writes: Writes::Off,
            };
            StoreEngine::tikv(&supervisor, source, config)?
        };
        // The observations precede their status, so both are read once more after they are complete.
        let (cluster, observations) = (Arc::clone(&engine.cluster), engine.observations.clone());
        let latest = move || (cluster.picture(), observations.load());
        let (begun, mut found) = (Instant::now(), latest());
        let mut was_complete = false;
        while !(was_complete && found.1.is_complete && !found.0.nodes.is_empty()) && begun.elapsed() < STATUS_TIMEOUT {
            if let Some(failure) = engine.cluster.state().failure() {
                return Err(Failure::failed(&failure.message));
            }
            std::thread::sleep(POLL_INTERVAL);
            (was_complete, found) = (found.1.is_complete, latest());
        }
        let (status, mut seen) = found;
        if seen.quorum == qd_kv_view::QuorumCheck::Pending {
            Arc::make_mut(&mut seen).quorum = qd_kv_view::QuorumCheck::Failed("request timed out".to_owned());
        }
        Ok(Self {
            status,
            seen,
            engine,
            _supervisor: supervisor,
            runtime,
        })
    }

    /// Polls an etcd. Fails unless its members are known.
    pub(super) fn etcd(store: &StoreArgs) -> Result<Self, Failure> {
        store.etcd_config()?;
        let this = Self::open(store)?;
        let nodes = || this.status.nodes.iter();
        // Which of two clusters responds first is a matter of chance.
        if nodes()
            .filter_map(|node| node.state.detail())
            .any(|error| error.starts_with("cluster ID mismatch"))
        {
            return Err(Failure::failed(
                "etcd: cluster ID mismatch: the endpoints belong to different clusters",
            ));
        }
        // Behind a proxy without /metrics, a user who may not read the status can still use the cluster.
        let is_usable = nodes().any(|node| node.state.votes()) || this.seen.quorum == qd_kv_view::QuorumCheck::Passed;
        if this.status.regions.is_empty() || !is_usable {
            let problem = this.status.verdict(&this.seen).problems.into_iter().next();
            let cause = problem.map_or("request timed out".to_owned(), |it| {
                format!("{}; {}", it.sentence, it.repair)
            });
            return Err(Failure::failed(format!("etcd: {cause}")));
        }
        Ok(this)
    }

    /// Asks whether to run actions, with the confirmation that the gravest of them needs in the pane.
    pub(super) fn confirm(&self, question: &str, actions: &[Action], is_confirmed: bool) -> Result<(), Failure> {
        if let Some(why) = actions.iter().find_map(|action| self.status.refusal(action)) {
            return Err(Failure::failed(format!("etcd: {why}")));
        }
        let impacts = actions.iter().map(|action| self.status.impact(action));
        let gravest = impacts.max_by_key(|impact| matches!(impact.danger, Confirmation::Name(_)));
        let (danger, effect) = gravest.map_or((Confirmation::Ask, String::new()), |it| (it.danger, it.what));
        confirm(
            format!("etcd {}: {question}? {effect}", self.status.name).trim_end(),
            &danger,
            is_confirmed,
        )
    }

    /// Runs an action, and returns its message.
    pub(super) fn act(&self, action: Action) -> Result<String, Failure> {
        let reply = self
            .engine
            .cluster
            .ask(Command::Act(action))
            .and_then(|pending| pending.wait());
        match reply.map_err(Failure::failed)?.map_err(etcd_failure)? {
            Answer::Done(message) => Ok(message.replace(char::is_control, " ")),
            _ => Err(Failure::failed("etcd: unexpected response")),
        }
    }
}

/// Asks a question on the terminal, unless `--yes` has answered it.
pub(super) fn confirm(question: &str, danger: &Confirmation, is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    }
    let question = question.replace(char::is_control, " ");
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Failure::usage(format!(
            "{question} Nothing was changed: cannot ask for confirmation without a terminal; add --yes"
        )));
    }
    let (prompt, accepted) = match danger {
        Confirmation::Name(name) => (format!("Type `{name}` to confirm:"), vec![name.as_str()]),
        _ => ("[y/N]".to_owned(), vec!["y", "Y", "yes"]),
    };
    let mut answer = String::new();
    write!(io::stderr(), "{question} {prompt} ").and_then(|()| io::stdin().read_line(&mut answer))?;
    accepted
        .contains(&answer.trim())
        .then_some(())
        .ok_or_else(|| Failure::failed("cancelled; nothing was changed"))
}
