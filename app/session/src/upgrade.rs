//! Replaces this server by another build.
//!
//! 1. The upgrade is refused if a pane would lose something, unless it is forced.
//! 2. Engines stop accepting and drain their requests. Shells and VMs keep running, since they may be serving those.
//! 3. VMs are suspended, terminals are checkpointed, and descriptors are left for the next server ([`crate::transfer`]).
//!
//! If the new build exits before it serves, the holder starts this one again.

use std::{
    collections::BTreeMap,
    io,
    os::unix::{fs::PermissionsExt, net::UnixStream},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use qd_os::handover;
use qd_proto::{Control, ServerMsg};
use tracing::{error, info};

use crate::{
    messages::Level,
    reactor::{Ready, Token},
    session::{RunState, SHUTDOWN_TIMEOUT, Session},
    slots::guarded,
    transfer,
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

/// Returns the output of `qd handover-formats`: the format, then `no-ENGINE` for each engine that this build leaves out.
#[must_use]
pub fn handover_formats(fronts: qd_pane::Fronts) -> String {
    let missing = fronts
        .missing_engines()
        .into_iter()
        .map(|engine| format!(" no-{engine}"));
    HANDOVER_FORMAT.to_owned() + &missing.collect::<String>()
}

#[derive(Default)]
pub(crate) struct UpgradeState {
    draining: Option<Draining>,
    close_unclaimed_at: Option<Instant>,
    /// The losses of the upgrade into this server.
    losses: Vec<String>,
}

struct Draining {
    done: std::sync::mpsc::Receiver<()>,
    next: RunState,
}

impl Session {
    /// Answers a request in the form that every build understands.
    pub(crate) fn on_control(&mut self, id: u32, request: Control) {
        let force = request.unforced();
        let is_forced = force.is_some();
        let answer = match force.unwrap_or(request) {
            Control::Who => {
                let (pid, build) = (std::process::id(), env!("CARGO_PKG_VERSION"));
                let refused = if self.refused { " refused" } else { "" };
                format!("ok {pid} {} {build}{refused}", qd_proto::protocol())
            }
            Control::Upgrade { form, exe } => match self.begin_upgrade(exe.into(), form, is_forced) {
                Ok(()) => "ok".to_owned(),
                Err(reason) => format!("no {reason}"),
            },
            request if request == Control::losses() => format!("ok {}", self.upgrade.losses.join("; ")),
            Control::Unknown(line) => {
                let line: String = line.chars().filter(|c| !c.is_control()).take(60).collect();
                format!("no this build does not know \u{201c}{line}\u{201d}")
            }
        };
        if let Some(c) = self.clients.get_mut(&id) {
            c.stage = crate::client::Stage::Closing;
            c.send_raw((answer.replace('\n', " ") + "\n").as_bytes());
        }
    }

    fn begin_upgrade(&mut self, exe: PathBuf, form: Option<u8>, is_forced: bool) -> Result<(), String> {
        if self.upgrade.draining.is_some() || self.state != RunState::Running {
            return Err("an upgrade is already in progress".to_owned());
        }
        self.may_go_to(&exe)?;
        let obstacle = self.handover_obstacle(&exe);
        let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (id, slot) in &self.slots {
            let kind = self.factories.kind(slot.pane.kind());
            let is_running = !slot.pane.is_dead() && slot.deferred.is_none();
            let has_state = is_running && kind.is_some_and(|kind| kind.has_handover_state);
            if let Some(reason) = obstacle
                .clone()
                .filter(|_| has_state)
                .or_else(|| slot.pane.upgrade_blocker())
            {
                let label = self.model.pane(*id).map(|pane| pane.label()).unwrap_or_default();
                by_reason
                    .entry(reason)
                    .or_default()
                    .push(format!("pane {} ({label})", id.0));
            }
        }
        let blockers = Vec::from_iter(
            by_reason
                .iter()
                .map(|(reason, panes)| format!("{}: {reason}", panes.join(", "))),
        );
        if !is_forced && !blockers.is_empty() {
            return Err(format!(
                "upgrade refused: {}; --force upgrades anyway",
                blockers.join("; ")
            ));
        }
        info!(session = %self.name, exe = %exe.display(), "another build takes over");
        if obstacle.is_none() {
            handover::begin();
        }
        self.broadcast(Level::Info, "upgrading: waiting for requests in flight");
        self.upgrade.draining = Some(Draining {
            done: self
                .factories
                .drain(if is_forced { FORCED_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT }),
            next: RunState::Upgrading { exe, form },
        });
        Ok(())
    }

    fn may_go_to(&self, exe: &Path) -> Result<(), String> {
        if !self.state_file.as_ref().is_some_and(|k| k.link.process_messages()) {
            return Err("the session's holder process has exited, so a new server would lose the terminals".to_owned());
        }
        let meta = std::fs::metadata(exe).map_err(|e| format!("{}: {e}", exe.display()))?;
        let runs = exe.is_absolute() && meta.is_file() && meta.permissions().mode() & 0o111 != 0;
        if runs {
            Ok(())
        } else {
            Err(format!("{} is not an executable file", exe.display()))
        }
    }

    /// Returns why no engine can be handed over to `exe`.
    fn handover_obstacle(&self, exe: &Path) -> Option<String> {
        if let Err(e) = self.connect_to_successor() {
            return Some(format!(
                "would restart, because the session's first socket is unreachable: {e}"
            ));
        }
        let formats =
            crate::probe::output(Command::new(exe).arg("handover-formats"), PROBE_TIMEOUT).unwrap_or_default();
        let is_used = |engine: &&str| {
            self.slots
                .values()
                .any(|slot| self.factories.fronts().engine_of(&slot.spec.kind) == *engine)
        };
        let mut missing = formats.split_whitespace().filter_map(|word| word.strip_prefix("no-"));
        if let Some(engine) = missing.find(is_used) {
            return Some(format!(
                "would stop or restart, because {} has no {engine} engine",
                exe.display()
            ));
        }
        let is_accepted = formats.split_whitespace().any(|format| format == HANDOVER_FORMAT);
        (!is_accepted).then(|| format!("would restart, because {} cannot take engines over", exe.display()))
    }

    fn connect_to_successor(&self) -> io::Result<UnixStream> {
        let pin = self.listeners.inherited.pin.as_ref().ok_or(rustix::io::Errno::NOENT)?;
        UnixStream::connect(pin.proc_path())
    }

    /// Ends the loop when the engines have drained, and closes unclaimed listeners. Returns the time until the latter.
    pub(crate) fn upgrade_due(&mut self) -> Option<Duration> {
        let is_done = |draining: &mut Draining| draining.done.try_recv().is_ok();
        if self.state == RunState::Running
            && let Some(draining) = self.upgrade.draining.take_if(is_done)
        {
            self.state = draining.next;
        }
        let left = self.upgrade.close_unclaimed_at?.checked_duration_since(Instant::now());
        if left.is_none() {
            self.upgrade.close_unclaimed_at = None;
            handover::close_unclaimed();
        }
        left
    }

    /// Leaves everything to the next server. Nothing of the session may be dropped after this: that would end its programs.
    pub(crate) fn hand_over(&mut self, exe: PathBuf, form: Option<u8>) {
        self.listeners.reserve.release_all();
        let mut losses = Vec::new();
        for (id, slot) in self.slots.iter_mut().filter(|_| handover::in_progress()) {
            if let Some(filter) = slot.pane.current_filter().filter(|filter| !filter.is_empty())
                && let Err(e) = handover::save_state(&id.0.to_string(), "filter", filter.as_bytes())
            {
                losses.push(format!("pane {}: its filter was cleared: {e}", id.0));
            }
            let lost = guarded(slot, |pane| pane.suspend(&id.0.to_string())).unwrap_or_default();
            losses.extend(lost.iter().map(|loss| format!("pane {}: {loss}", id.0)));
        }
        self.factories.shut_down(STOP_TIMEOUT);
        // Keys and requests that have arrived meanwhile.
        self.retire_replacement();
        for id in Vec::from_iter(self.clients.keys().copied()) {
            self.on_client(
                id,
                Ready {
                    token: Token::Client(id),
                    readable: true,
                    writable: true,
                },
            );
        }
        self.close_recorder();
        for s in self.slots.values_mut() {
            if let Some(t) = s.pane.terminal() {
                t.hand_over(form);
            }
        }
        self.touch_chrome();
        self.save_state();
        if handover::in_progress()
            && let Err(e) = self.send_descriptors(&losses)
        {
            error!("cannot hand listeners and VMs over: {e}");
        }
        if let Some(k) = &self.state_file {
            k.link.upgrade(&exe);
        }
        let exe = exe.to_string_lossy().into_owned();
        for c in self.clients.values_mut() {
            let _ = c.stream.set_nonblocking(false);
            let _ = c.stream.set_write_timeout(Some(SHUTDOWN_TIMEOUT));
            if c.is_attached() {
                c.send_last(&ServerMsg::Upgraded { exe: exe.clone() });
            } else {
                c.flush();
            }
        }
    }

    fn send_descriptors(&mut self, losses: &[String]) -> io::Result<()> {
        let stream = self.connect_to_successor()?;
        handover::save_state(SCOPE, "losses", losses.join("\n").as_bytes())?;
        // The first release's holder has no pin of its own.
        if let Some(pin) = &self.listeners.inherited.pin {
            handover::save_file(SCOPE, "pin", std::os::fd::AsFd::as_fd(pin).try_clone_to_owned()?.into());
        }
        let mut descriptors = handover::export();
        // If the kernel does not take them all, idle connections are the smallest loss.
        descriptors.sort_by_key(|(name, _)| name.starts_with("connection "));
        transfer::send(stream, &descriptors)
    }

    /// Takes the previous server's descriptors out of the socket's queue. Must run before panes open.
    pub(crate) fn receive_descriptors(&mut self) {
        while let Ok(Some(stream)) = self.listeners.next_connection() {
            if !transfer::is_transfer(&stream) {
                self.add_client(stream);
                continue;
            }
            match transfer::receive(stream) {
                Ok((descriptors, missing)) => {
                    handover::import(descriptors);
                    self.upgrade.close_unclaimed_at = Some(Instant::now() + CLAIM_TIMEOUT);
                    self.upgrade
                        .losses
                        .extend((missing > 0).then(|| format!("{missing} connections were closed")));
                }
                Err(e) => self
                    .upgrade
                    .losses
                    .push(format!("cannot receive listeners and VMs: {e}")),
            }
        }
        if let Some(pin) = handover::take_file(SCOPE, "pin") {
            self.listeners.inherited.pin = Some(std::os::fd::OwnedFd::from(pin).into());
        }
    }

    /// Restores filters and reports what the upgrade into this server has lost, once its panes are open.
    pub(crate) fn finish_upgrade(&mut self) {
        for (id, slot) in &mut self.slots {
            if let Some(filter) = handover::take_state(&id.0.to_string(), "filter")
                && let Some(Err(e)) = guarded(slot, |pane| pane.apply_filter(&String::from_utf8_lossy(&filter)))
            {
                self.messages
                    .push(Level::Warn, &format!("cannot restore the filter of pane {}: {e}", id.0));
            }
        }
        let earlier = handover::take_state(SCOPE, "losses").unwrap_or_default();
        self.upgrade
            .losses
            .extend(String::from_utf8_lossy(&earlier).lines().map(str::to_owned));
        for (id, slot) in &self.slots {
            self.upgrade.losses.extend(
                slot.pane
                    .upgrade_losses()
                    .iter()
                    .map(|loss| format!("pane {}: {loss}", id.0)),
            );
        }
        for loss in self.upgrade.losses.clone() {
            self.report(Level::Error, &loss);
        }
    }
}
