//! Replaces this server by another build.
//!
//! 1. The upgrade is refused if a pane would lose something, or the next build would refuse a pane's configuration
//!    ([`preflight`]), unless it is forced.
//! 2. Engines stop accepting and drain their requests. Shells and VMs keep running, since they may be serving those.
//! 3. VMs are suspended, terminals are checkpointed, and descriptors are left for the next server ([`transfer`]).
//!
//! If the new build exits before it serves, the holder starts this one again.

pub(crate) mod preflight;
mod transfer;

use std::{
    collections::BTreeMap,
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use qd_mux::Model;
use qd_os::handover;
use qd_proto::Control;
use qd_terminal::Link;
use tracing::{error, info};

use crate::{
    chrome::{Chrome, Level},
    clients::Clients,
    error::Result,
    event_loop::RunState,
    files,
    panes::Panes,
    process::probe,
};

/// The format in which this build hands engines over. `qd handover-formats` prints those that a build accepts.
pub const HANDOVER_FORMAT: &str = "1";
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
const FORCED_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for engines that still run after the drain, such as a guest that has to shut down.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for engines to claim their listeners.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(15);
/// The handover scope of the session itself; those of panes are their IDs.
const SCOPE: &str = "session";

/// Returns the output of `qd handover-formats`: the format, the command that checks configurations, and `no-ENGINE` for
/// each engine that this build leaves out.
#[must_use]
pub fn handover_formats(fronts: qd_pane::Fronts) -> String {
    let missing = fronts.missing_engines().into_iter();
    let missing = String::from_iter(missing.map(|engine| format!(" no-{engine}")));
    format!("{HANDOVER_FORMAT} {}{missing}", preflight::CHECK_COMMAND)
}

struct Draining {
    done: std::sync::mpsc::Receiver<()>,
    next: RunState,
}

/// The upgrade into this server, and the one out of it.
pub(crate) struct Upgrade {
    holder: Option<Link>,
    /// Whether the last upgrade failed to start serving.
    was_refused: bool,
    /// The losses of the upgrade into this server.
    losses: Vec<String>,
    close_unclaimed_at: Option<Instant>,
    draining: Option<Draining>,
}

/// Returns why no engine can be handed over to `exe`.
fn handover_obstacle(exe: &Path, panes: &Panes, clients: &Clients) -> Option<String> {
    if let Err(e) = clients.connect_to_successor() {
        return Some(format!(
            "would restart, because the session's first socket is unreachable: {e}"
        ));
    }
    let mut command = Command::new(exe);
    let probe = move || probe::output(command.arg("handover-formats"), PROBE_TIMEOUT);
    let formats = files::finish(exe, probe).ok().flatten().unwrap_or_default();
    let (exe, fronts) = (exe.display(), panes.registry().fronts());
    let kinds = || panes.iter().map(|(_, slot)| &slot.spec().kind);
    let is_used = |engine: &&str| kinds().any(|kind| fronts.engine_of(kind) == *engine);
    let mut missing = formats.split_whitespace().filter_map(|word| word.strip_prefix("no-"));
    if let Some(engine) = missing.find(is_used) {
        return Some(format!("would stop or restart, because {exe} has no {engine} engine"));
    }
    let is_accepted = formats.split_whitespace().any(|format| format == HANDOVER_FORMAT);
    (!is_accepted).then(|| format!("would restart, because {exe} cannot take engines over"))
}

/// Describes the panes that would lose something, grouped by the reason.
fn blockers(obstacle: Option<&String>, model: &Model, panes: &Panes) -> Vec<String> {
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (id, slot) in panes.iter() {
        let kind = panes.registry().kind(slot.pane().kind());
        let is_running = !slot.pane().is_dead() && !slot.is_deferred();
        let has_state = is_running && kind.is_some_and(|kind| kind.has_handover_state);
        let obstacle = obstacle.filter(|_| has_state).cloned();
        if let Some(reason) = obstacle.or_else(|| slot.pane().lifecycle().upgrade_blocker()) {
            let label = model.pane(id).map(|pane| pane.label()).unwrap_or_default();
            let blocked = by_reason.entry(reason).or_default();
            blocked.push(format!("pane {} ({label})", id.0));
        }
    }
    let describe = |(reason, panes): (String, Vec<String>)| format!("{}: {reason}", panes.join(", "));
    by_reason.into_iter().map(describe).collect()
}

/// Stores the panes' filters and engines for the next server, and stops the engines. Returns what was lost.
pub(crate) fn suspend_engines(panes: &mut Panes) -> Vec<String> {
    let mut losses = Vec::new();
    for (id, slot) in panes.iter_mut().filter(|_| handover::in_progress()) {
        let filter = slot.pane().row_list().current_filter();
        if let Some(filter) = filter.filter(|filter| !filter.is_empty())
            && let Err(e) = handover::save_state(&id.0.to_string(), "filter", filter.as_bytes())
        {
            losses.push(format!("pane {}: its filter was cleared: {e}", id.0));
        }
        let lost = slot
            .guarded(|pane| pane.lifecycle_mut().suspend(&id.0.to_string()))
            .unwrap_or_default();
        losses.extend(lost.iter().map(|loss| format!("pane {}: {loss}", id.0)));
    }
    panes.registry().shut_down(STOP_TIMEOUT);
    losses
}

fn send_descriptors(losses: &[String], clients: &Clients) -> io::Result<()> {
    let stream = clients.connect_to_successor()?;
    handover::save_state(SCOPE, "losses", losses.join("\n").as_bytes())?;
    // The first release's holder has no pin of its own.
    if let Some(pin) = clients.pin() {
        handover::save_file(SCOPE, "pin", pin.try_clone_to_owned()?.into());
    }
    let mut descriptors = handover::export();
    // If the kernel does not take them all, idle connections are the smallest loss.
    descriptors.sort_by_key(|(name, _)| name.starts_with("connection "));
    transfer::send(stream, &descriptors)
}

impl Upgrade {
    pub(crate) fn new(holder: Option<Link>) -> Self {
        Self {
            holder,
            was_refused: false,
            losses: Vec::new(),
            close_unclaimed_at: None,
            draining: None,
        }
    }

    /// Returns the connection to the process that outlives servers.
    pub(crate) fn holder(&self) -> Option<&Link> {
        self.holder.as_ref()
    }

    pub(crate) fn mark_refused(&mut self) {
        self.was_refused = true;
    }

    /// Handles a request in the form that every build understands, and returns the response.
    pub(crate) fn control(
        &mut self,
        request: Control,
        state: &RunState,
        model: &Model,
        panes: &Panes,
        clients: &Clients,
        chrome: &mut Chrome,
    ) -> String {
        match request {
            Control::Who => {
                let (pid, build) = (std::process::id(), env!("CARGO_PKG_VERSION"));
                let refused = if self.was_refused { " refused" } else { "" };
                format!("ok {pid} {} {build}{refused}", qd_proto::protocol())
            }
            Control::Upgrade { .. } if self.draining.is_some() || *state != RunState::Running => {
                "no an upgrade is already in progress".to_owned()
            }
            Control::Upgrade { form, exe, is_forced } => {
                match self.begin(exe.into(), form, is_forced, model, panes, clients) {
                    Ok(()) => {
                        chrome.broadcast(Level::Info, "upgrading: waiting for requests in flight");
                        "ok".to_owned()
                    }
                    Err(reason) => format!("no {reason}"),
                }
            }
            Control::Losses => format!("ok {}", self.losses.join("; ")),
            Control::Unknown(line) => {
                let line: String = line.chars().filter(|c| !c.is_control()).take(60).collect();
                format!("no this build does not know \u{201c}{line}\u{201d}")
            }
        }
    }

    fn begin(
        &mut self,
        exe: PathBuf,
        form: Option<u8>,
        is_forced: bool,
        model: &Model,
        panes: &Panes,
        clients: &Clients,
    ) -> Result<()> {
        if !self.holder.as_ref().is_some_and(Link::process_messages) {
            return Err("the session's holder process has exited, so a new server would lose the terminals".into());
        }
        let file = files::with_path(&exe, Path::metadata).map_err(|e| format!("{}: {e}", exe.display()))?;
        if !exe.is_absolute() || !file.is_file() || file.permissions().mode() & 0o111 == 0 {
            return Err(format!("{} is not an executable file", exe.display()).into());
        }
        let obstacle = handover_obstacle(&exe, panes, clients);
        let blockers = blockers(obstacle.as_ref(), model, panes);
        if !is_forced && !blockers.is_empty() {
            return Err(format!("upgrade refused: {}; --force upgrades anyway", blockers.join("; ")).into());
        }
        info!(session = %model.name(), exe = %exe.display(), "another build takes over");
        if obstacle.is_none() {
            handover::begin();
        }
        let timeout = if is_forced { FORCED_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
        let (done, next) = (panes.registry().drain(timeout), RunState::Upgrading { exe, form });
        self.draining = Some(Draining { done, next });
        Ok(())
    }

    /// Returns the state that stops the loop, once the engines have drained.
    pub(crate) fn take_drained(&mut self) -> Option<RunState> {
        Some(self.draining.take_if(|draining| draining.done.try_recv().is_ok())?.next)
    }

    /// Closes the listeners that no engine has claimed, or returns when that is due.
    pub(crate) fn close_unclaimed(&mut self) -> Option<Instant> {
        if self.close_unclaimed_at.take_if(|at| Instant::now() > *at).is_some() {
            handover::close_unclaimed();
        }
        self.close_unclaimed_at
    }

    /// Leaves the descriptors to the next server, and names its program to the holder.
    pub(crate) fn hand_over(&self, exe: &Path, losses: &[String], clients: &Clients) {
        if handover::in_progress()
            && let Err(e) = send_descriptors(losses, clients)
        {
            error!("cannot hand listeners and VMs over: {e}");
        }
        self.holder.iter().for_each(|link| link.upgrade(exe));
    }

    /// Takes the previous server's descriptors out of the socket's queue. Must run before panes open.
    pub(crate) fn receive_descriptors(&mut self, clients: &mut Clients) {
        clients.accept_waiting(|stream| {
            if !transfer::is_transfer(&stream) {
                return Some(stream);
            }
            match transfer::receive(stream) {
                Ok((descriptors, missing)) => {
                    handover::import(descriptors);
                    self.close_unclaimed_at = Some(Instant::now() + CLAIM_TIMEOUT);
                    self.losses
                        .extend((missing > 0).then(|| format!("{missing} connections were closed")));
                }
                Err(e) => self.losses.push(format!("cannot receive listeners and VMs: {e}")),
            }
            None
        });
        if let Some(pin) = handover::take_file(SCOPE, "pin") {
            clients.set_pin(pin.into());
        }
    }

    /// Restores filters and reports what the upgrade into this server has lost, once its panes are open.
    pub(crate) fn finish(&mut self, panes: &mut Panes, chrome: &mut Chrome) {
        let earlier = handover::take_state(SCOPE, "losses").unwrap_or_default();
        self.losses
            .extend(String::from_utf8_lossy(&earlier).lines().map(str::to_owned));
        for (id, slot) in panes.iter_mut() {
            if let Some(filter) = handover::take_state(&id.0.to_string(), "filter")
                && let Some(Err(e)) =
                    slot.guarded(|pane| pane.row_list_mut().apply_filter(&String::from_utf8_lossy(&filter)))
            {
                chrome.log(Level::Warn, &format!("cannot restore the filter of pane {}: {e}", id.0));
            }
            for loss in slot.pane().lifecycle().upgrade_losses() {
                self.losses.push(format!("pane {}: {loss}", id.0));
            }
        }
        self.losses.iter().for_each(|loss| chrome.report(Level::Error, loss));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{clients::tests::clients, panes::tests::placeholders, settings::tests::settings};

    #[test]
    fn an_upgrade_needs_a_running_session_and_a_holder() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, mut chrome) = (settings(dir.path(), ""), Chrome::new());
        let ((model, panes), clients) = (placeholders(&settings, &[]), clients(&settings));
        let mut upgrade = Upgrade::new(None);
        upgrade.mark_refused();
        let mut send = |request, state| upgrade.control(request, &state, &model, &panes, &clients, &mut chrome);
        let request = || Control::Upgrade {
            form: None,
            exe: "/bin/sh".into(),
            is_forced: false,
        };
        assert!(send(request(), RunState::Running).starts_with("no the session's holder process has exited"));
        assert_eq!(
            send(request(), RunState::Ending(String::new())),
            "no an upgrade is already in progress"
        );
        assert!(send(Control::Who, RunState::Running).ends_with(" refused"));
        assert!(upgrade.take_drained().is_none());
    }
}
