//! The state that outlives a server. The holder keeps the terminals, and a memory file to which the rest of the session
//! is written on every change. The next server reads that file and takes the terminals over.

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    time::{Duration, UNIX_EPOCH},
};

use qd_mux::{LayoutSpec, Model, PaneId, PaneSpec, PaneState};
use qd_pane::{Pane, TerminalPane};
use qd_terminal::{InheritedState, InheritedTerminal, Link, RestoreMode};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{builtin::IdlePane, messages::Level, session::Session, slots::Slot};

/// The resources that a server inherits from its holder.
#[derive(Debug)]
pub struct HolderResources {
    /// The connection to the holder.
    pub link: Link,
    /// The memory file with the session's state.
    pub state: OwnedFd,
    /// How the previous server ended.
    pub was: InheritedState,
    /// The running terminals.
    pub held: Vec<InheritedTerminal>,
}

/// The saved state. Fields are only ever added, each with a default.
#[derive(Debug, Serialize, Deserialize)]
struct SavedState {
    created: u64,
    model: Model,
    slots: BTreeMap<u32, SavedSlot>,
    #[serde(default)]
    last_shell: Option<PaneId>,
    #[serde(default)]
    command_history: Vec<String>,
    #[serde(default)]
    env: Vec<(String, Option<String>)>,
    #[serde(default)]
    names: BTreeMap<u32, String>,
    #[serde(default)]
    views: BTreeMap<String, qd_mux::View>,
    #[serde(default)]
    pending_tabs: Vec<qd_mux::TabSpec>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedSlot {
    spec: PaneSpec,
    /// The holder's key for its terminal.
    key: Option<u64>,
    /// The command that receives its program's output.
    #[serde(default)]
    pipe: Option<String>,
}

pub(crate) struct StateFile {
    pub(crate) link: Link,
    state: OwnedFd,
    /// The sequence number and contents of the newest copy. Two regions are written in turn.
    number: u64,
    last: Vec<u8>,
    chrome: u64,
}

/// The offset of the second region.
const SECOND_OFFSET: u64 = 64 << 20;
/// The length and sequence number that precede each copy.
const HEADER_BYTES: u64 = 16;

impl StateFile {
    pub(crate) fn new(link: Link, state: OwnedFd) -> Self {
        Self {
            link,
            state,
            number: 0,
            last: Vec::new(),
            chrome: 0,
        }
    }

    /// Returns the newest copy.
    fn load(&mut self) -> Option<SavedState> {
        let mut newest: Option<(u64, u64, u64)> = None;
        for place in [0, SECOND_OFFSET] {
            let mut head = [0; 16];
            let Ok(16) = rustix::io::pread(&self.state, &mut head, place) else {
                continue;
            };
            let word = |i: usize| {
                let bytes = head.get(i..i + 8).and_then(|b| b.try_into().ok());
                bytes.map_or(0, u64::from_le_bytes)
            };
            let (len, number) = (word(0), word(8));
            if len <= SECOND_OFFSET - HEADER_BYTES && newest.is_none_or(|n| n.0 < number) {
                newest = Some((number, place, len));
            }
        }
        let (number, place, len) = newest.filter(|n| n.0 > 0)?;
        self.number = number;
        let mut bytes = vec![0; usize::try_from(len).ok()?];
        let mut at = 0;
        while at < bytes.len() {
            match rustix::io::pread(&self.state, &mut bytes[at..], place + HEADER_BYTES + at as u64) {
                Ok(0) => return None,
                Ok(n) => at += n,
                Err(rustix::io::Errno::INTR) => {}
                Err(_) => return None,
            }
        }
        match serde_json::from_slice(&bytes) {
            Ok(saved) => Some(saved),
            Err(e) => {
                warn!("cannot parse the previous server's state: {e}");
                None
            }
        }
    }

    fn store(&mut self, bytes: &[u8]) -> io::Result<()> {
        let place = if self.number.is_multiple_of(2) {
            SECOND_OFFSET
        } else {
            0
        };
        write_all(&self.state, bytes, place + HEADER_BYTES)?;
        let words = [bytes.len() as u64, self.number + 1];
        let head: Vec<u8> = words.iter().flat_map(|w| w.to_le_bytes()).collect();
        write_all(&self.state, &head, place)?;
        self.number += 1;
        Ok(())
    }
}

fn write_all(fd: &OwnedFd, mut bytes: &[u8], mut at: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::pwrite(fd, bytes, at) {
            Ok(n) => {
                at += n as u64;
                bytes = &bytes[n..];
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

impl Session {
    /// Saves the session's state if it changed.
    pub(crate) fn save_state(&mut self) {
        let chrome = self.chrome;
        if self.state_file.as_ref().is_none_or(|k| k.chrome == chrome) || !self.opened {
            return;
        }
        let slots = self.slots.iter_mut().map(|(id, s)| {
            let key = s.pane.terminal().and_then(|t| t.holder_key());
            let spec = s.spec.clone();
            let pipe = s.pipe.clone();
            (id.0, SavedSlot { spec, key, pipe })
        });
        let saved = SavedState {
            created: self.created.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs()),
            slots: slots.collect(),
            model: self.model.clone(),
            last_shell: self.last_shell,
            command_history: self.command_history.clone(),
            env: self.env.client_vars(),
            names: self.ops.names.clone(),
            views: self.client_views(),
            pending_tabs: self.detected.pending.clone(),
        };
        let Some(state_file) = &mut self.state_file else { return };
        state_file.chrome = chrome;
        self.archive_soon();
        let Some(state_file) = &mut self.state_file else { return };
        match serde_json::to_vec(&saved) {
            Ok(bytes) if bytes != state_file.last => match state_file.store(&bytes) {
                Ok(()) => state_file.last = bytes,
                Err(e) => warn!("cannot save the session's state: {e}"),
            },
            Ok(_) => {}
            Err(e) => warn!("cannot save the session's state: {e}"),
        }
    }

    /// Restores the previous server's state.
    pub(crate) fn resume(&mut self, was: InheritedState, held: Vec<InheritedTerminal>) {
        let Some(state_file) = &mut self.state_file else { return };
        let link = state_file.link.clone();
        let saved = state_file.load();
        // A server that saved nothing died while opening the layout, so open it again. Continuing with the terminals it
        // had started would lose the other panes, and then overwrite them in the archive.
        let was_opening = state_file.number == 0 && !was.blank;
        if saved.is_none() && (held.is_empty() || was_opening) {
            held.into_iter().for_each(|a| link.refuse(a));
            return;
        }
        let mode = if was.blank {
            RestoreMode::Nothing
        } else {
            RestoreMode::Everything
        };
        let mut held: BTreeMap<u64, InheritedTerminal> = held.into_iter().map(|a| (a.key(), a)).collect();
        let saved = saved.filter(|s| match s.model.check() {
            Ok(()) => true,
            Err(e) => {
                warn!("the previous server's state is inconsistent: {e}");
                false
            }
        });
        self.opened = true;
        let slots = match saved {
            Some(saved) => {
                self.created = UNIX_EPOCH + Duration::from_secs(saved.created);
                self.model = saved.model;
                let name = self.model.name().to_owned();
                if name != self.name && qd_sockets::check_name(&name).is_ok() {
                    self.listeners.inherited.is_called(&self.options.sockets, &name);
                    self.take_name(&name);
                }
                self.last_shell = saved.last_shell;
                self.command_history = saved.command_history;
                self.env.restore(saved.env);
                self.ops.names = saved.names;
                self.previous_views = saved.views;
                self.detected.pending = saved.pending_tabs;
                self.sync_rules();
                saved.slots
            }
            None => self.one_tab_each(&held),
        };
        let count = held.len();
        for (id, slot) in slots {
            let id = PaneId(id);
            if self.model.pane(id).is_none() {
                continue;
            }
            let terminal = slot.key.and_then(|k| held.remove(&k));
            self.take_over(id, slot.spec, terminal, &link, mode);
            self.recolored(id);
            if let Some(why) = slot.pipe.and_then(|command| self.pipe(id, Some(command)).err()) {
                self.report(Level::Warn, &why);
            }
        }
        // Terminals started after the last save belong to no pane.
        held.into_values().for_each(|a| link.refuse(a));
        self.model.set_mode(self.initial_mode());
        self.relayout();
        self.reap_all();
        let how = match was.before {
            Some(s) if s.signal.is_some() => format!("by signal {}", s.signal.unwrap_or(0)),
            Some(s) => format!("with status {}", s.code.unwrap_or(0)),
            None => "with an unknown status".to_owned(),
        };
        let build = env!("CARGO_PKG_VERSION");
        self.announce(
            "resumed",
            &format!("qd {build} took the session over; the previous server ended {how}"),
        );
        if let Some(exe) = &was.refused {
            self.refused = true;
            let exe = exe.display();
            let text = format!("{exe} failed to start: qd {build} continues with {count} programs; see the log");
            self.report(Level::Error, &text);
        } else if was.upgraded {
            self.report(
                Level::Info,
                &format!("qd {build} serves the session now; {count} programs kept running"),
            );
        } else {
            let text = format!("the session's server ended {how} and was started again; {count} programs kept running");
            self.report(Level::Warn, &text);
        }
    }

    /// Opens a tab for each terminal, when there is no saved state.
    fn one_tab_each(&mut self, held: &BTreeMap<u64, InheritedTerminal>) -> BTreeMap<u32, SavedSlot> {
        let tab = || LayoutSpec::single(PaneSpec::default()).tabs;
        let spec = LayoutSpec {
            tabs: held.keys().flat_map(|_| tab()).collect(),
            ..LayoutSpec::default()
        };
        let mut keys = held.keys();
        let mut slots = BTreeMap::new();
        for effect in self.model.open(&spec) {
            if let qd_mux::Effect::Spawn { pane, spec } = effect {
                let key = keys.next().copied();
                slots.insert(pane.0, SavedSlot { spec, key, pipe: None });
            }
        }
        slots
    }

    fn take_over(
        &mut self,
        id: PaneId,
        spec: PaneSpec,
        terminal: Option<InheritedTerminal>,
        link: &Link,
        mode: RestoreMode,
    ) {
        let options = crate::settings::terminal_options(&self.config);
        let made: Result<Box<dyn Pane>, String> = match terminal {
            Some(a) => TerminalPane::adopt(link, a, mode, options)
                .map(|p| Box::new(p) as Box<dyn Pane>)
                .map_err(|e| e.to_string()),
            None if spec.kind == PaneSpec::TERMINAL => {
                self.model.set_pane_state(id, PaneState::Exited);
                let title = self.model.pane(id).map(|p| p.label().to_owned()).unwrap_or_default();
                Ok(Box::new(IdlePane::waiting(&spec.kind, &title)))
            }
            None => {
                // An engine restarts from its own persistent state.
                self.spawn(id, spec);
                return;
            }
        };
        let pane = made.unwrap_or_else(|why| {
            self.report(Level::Error, &why);
            Box::new(IdlePane::failed(&spec.kind, &why))
        });
        self.model.set_base_mode(id, pane.home());
        self.connect(id, &spec);
        self.slots.insert(id, Slot::new(pane, spec));
        self.watch(id);
        self.after_pane(id);
    }
}
