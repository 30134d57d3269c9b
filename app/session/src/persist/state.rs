//! The state that outlives a server. The holder keeps the terminals, and a memory file to which the rest of the session
//! is written on every change. The next server reads that file and takes the terminals over.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::{fd::OwnedFd, unix::fs::FileExt},
};

use qd_mux::{Effect, LayoutSpec, Model, PaneId, PaneSpec};
use qd_terminal::{InheritedState, InheritedTerminal, Link};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::encode::{MemberCache, ModelCache, write_key, write_member, write_model};
use crate::{
    chrome::{Chrome, Level},
    clients::{Clients, Variables},
    panes::Panes,
    record::{IncidentLog, Records},
    settings::Settings,
};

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

/// The saved state, as [`StateFile::save`] writes it. Fields are only ever added, each with a default.
#[derive(Debug, Deserialize)]
pub(crate) struct SavedState {
    pub(crate) created: u64,
    pub(crate) model: Model,
    pub(crate) slots: BTreeMap<u32, SavedSlot>,
    #[serde(default)]
    pub(crate) last_shell: Option<PaneId>,
    #[serde(default)]
    pub(crate) command_history: Vec<String>,
    #[serde(default)]
    pub(crate) env: Variables,
    #[serde(default)]
    pub(crate) names: BTreeMap<u32, String>,
    #[serde(default)]
    pub(crate) views: BTreeMap<String, qd_mux::View>,
    #[serde(default)]
    pub(crate) pending_tabs: Vec<qd_mux::TabSpec>,
    #[serde(default)]
    pub(crate) incidents: IncidentLog,
    /// The session's directory, for the next build's check of the panes. Release 0.3.0 does not save it.
    #[serde(default)]
    pub(crate) cwd: Option<String>,
    /// Whether a layout has turned `session_serialization` off.
    #[serde(default)]
    pub(crate) is_saving_forbidden: bool,
    /// Whether the archive did not respond when the session was created.
    #[serde(default)]
    pub(super) was_archive_unread: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedSlot {
    pub(crate) spec: PaneSpec,
    /// The holder's key for its terminal.
    pub(crate) key: Option<u64>,
    /// The command that receives its program's output.
    #[serde(default)]
    pub(crate) pipe: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pipe_dir: Option<String>,
}

/// The offset of the second region.
const SECOND_OFFSET: u64 = 64 << 20;
/// The length and sequence number that precede each copy.
const HEADER_BYTES: u64 = 16;

pub(crate) struct StateFile {
    file: File,
    /// The sequence number and contents of the newest copy. Two regions are written in turn.
    number: u64,
    last: Vec<u8>,
    /// The buffer for the next copy.
    next: Vec<u8>,
    /// The generation of the chrome that was last saved.
    generation: u64,
    model: ModelCache,
    slots: MemberCache<SavedSlot>,
    /// See [`SavedState::was_archive_unread`].
    pub(super) was_archive_unread: bool,
}

impl StateFile {
    pub(crate) fn new(file: OwnedFd) -> Self {
        Self {
            file: file.into(),
            number: 0,
            last: Vec::new(),
            next: Vec::new(),
            generation: 0,
            model: (MemberCache::object(), MemberCache::array()),
            slots: MemberCache::object(),
            was_archive_unread: false,
        }
    }

    /// Returns whether no server has saved anything. Call [`StateFile::load`] first.
    pub(super) fn is_empty(&self) -> bool {
        self.number == 0
    }

    /// Returns the newest copy.
    pub(crate) fn load(&mut self) -> Option<SavedState> {
        let header = |offset: u64| {
            let mut words = [[0; 8]; 2];
            self.file.read_exact_at(words.as_flattened_mut(), offset).ok()?;
            let [length, number] = words.map(u64::from_le_bytes);
            (length <= SECOND_OFFSET - HEADER_BYTES && number > 0).then_some((number, offset, length))
        };
        let (number, offset, length) = [0, SECOND_OFFSET].into_iter().filter_map(header).max()?;
        self.number = number;
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        self.file.read_exact_at(&mut bytes, offset + HEADER_BYTES).ok()?;
        serde_json::from_slice(&bytes)
            .inspect_err(|e| warn!("cannot parse the previous server's state: {e}"))
            .ok()
    }

    /// Saves the session unless the chrome is unchanged. Returns whether it has changed.
    pub(super) fn save(
        &mut self,
        model: &Model,
        panes: &mut Panes,
        clients: &Clients,
        records: &Records,
        settings: &Settings,
        chrome: &Chrome,
    ) -> bool {
        if std::mem::replace(&mut self.generation, chrome.generation()) == chrome.generation() {
            return false;
        }
        let mut save = || {
            let out = &mut self.next;
            out.clear();
            out.push(b'{');
            write_member(out, "created", &settings.created().as_secs())?;
            write_key(out, "model");
            write_model(out, model, &mut self.model)?;
            write_key(out, "slots");
            let slots = panes
                .iter_mut()
                .map(|(id, slot)| (id.0, (slot.terminal().and_then(|t| t.holder_key()), &*slot)));
            self.slots.write(
                out,
                slots,
                |old, (key, slot)| {
                    old.key == *key
                        && old.spec == *slot.spec()
                        && old.pipe.as_ref() == slot.pipe()
                        && old.pipe_dir.as_ref() == slot.pipe_dir()
                },
                |(key, slot)| SavedSlot {
                    spec: slot.spec().clone(),
                    key,
                    pipe: slot.pipe().cloned(),
                    pipe_dir: slot.pipe_dir().cloned(),
                },
            )?;
            write_member(out, "last_shell", &panes.last_shell())?;
            write_member(out, "command_history", chrome.command_history())?;
            write_member(out, "env", &clients.variables())?;
            write_member(out, "names", records.names())?;
            write_member(out, "views", &clients.views(model, settings))?;
            write_member(out, "pending_tabs", panes.pending_tabs())?;
            write_member(out, "incidents", records.incident_log())?;
            let cwd = settings.options().cwd.as_deref().and_then(std::path::Path::to_str);
            write_member(out, "cwd", &cwd)?;
            write_member(out, "is_saving_forbidden", &settings.is_saving_forbidden())?;
            write_member(out, "was_archive_unread", &self.was_archive_unread)?;
            out.push(b'}');
            self.store()
        };
        if let Err(e) = save() {
            warn!("cannot save the session's state: {e}");
        }
        true
    }

    /// Writes the next copy if it differs from the last. Its header comes last, so a torn copy is never the newest.
    fn store(&mut self) -> io::Result<()> {
        if self.next != self.last {
            let offset = if self.number.is_multiple_of(2) {
                SECOND_OFFSET
            } else {
                0
            };
            self.file.write_all_at(&self.next, offset + HEADER_BYTES)?;
            let header = [self.next.len() as u64, self.number + 1].map(u64::to_le_bytes);
            self.file.write_all_at(header.as_flattened(), offset)?;
            self.number += 1;
            std::mem::swap(&mut self.next, &mut self.last);
        }
        Ok(())
    }
}

/// Opens a tab for each terminal, when there is no saved state.
pub(crate) fn one_tab_each(held: &BTreeMap<u64, InheritedTerminal>, model: &mut Model) -> BTreeMap<u32, SavedSlot> {
    let tab = || LayoutSpec::single(PaneSpec::default()).tabs;
    let spec = LayoutSpec {
        tabs: held.keys().flat_map(|_| tab()).collect(),
        ..LayoutSpec::default()
    };
    let mut keys = held.keys();
    let mut slots = BTreeMap::new();
    for effect in model.open(&spec) {
        if let Effect::Spawn { pane, spec } = effect {
            let key = keys.next().copied();
            slots.insert(
                pane.0,
                SavedSlot {
                    spec,
                    key,
                    pipe: None,
                    pipe_dir: None,
                },
            );
        }
    }
    slots
}

/// Reports that this server has taken `count` programs over.
pub(crate) fn report_takeover(was: &InheritedState, count: usize, records: &Records, chrome: &mut Chrome) {
    let how = match was.before.map(|status| (status.signal, status.code)) {
        Some((Some(signal), _)) => format!("by signal {signal}"),
        Some((None, code)) => format!("with status {}", code.unwrap_or(0)),
        None => "with an unknown status".to_owned(),
    };
    let build = env!("CARGO_PKG_VERSION");
    let text = format!("qd {build} took the session over; the previous server ended {how}");
    records.announce("resumed", &text);
    if let Some(exe) = &was.refused {
        let exe = exe.display();
        let text = format!("{exe} failed to start: qd {build} continues with {count} programs; see the log");
        chrome.report(Level::Error, text);
    } else if was.upgraded {
        let text = format!("qd {build} serves the session now; {count} programs kept running");
        chrome.report(Level::Info, text);
    } else {
        let text = format!("the session's server ended {how} and was started again; {count} programs kept running");
        chrome.report(Level::Warn, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{clients::tests::clients, panes::tests::placeholders, settings::tests::settings};

    #[test]
    fn the_next_server_reads_the_newest_complete_copy() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, mut chrome) = (settings(dir.path(), ""), Chrome::new());
        let ((mut model, mut panes), clients) = (placeholders(&settings, &["a", "b"]), clients(&settings));
        let records = Records::new(panes.registry(), &settings);
        let memory = qd_os::descriptors::memory_file(&[]).unwrap();
        let open = || StateFile::new(memory.try_clone().unwrap().into());
        let mut file = open();
        assert!(file.load().is_none() && file.is_empty());
        assert!(file.save(&model, &mut panes, &clients, &records, &settings, &chrome));
        assert!(!file.save(&model, &mut panes, &clients, &records, &settings, &chrome));

        panes.set_recorded(PaneId(2), false, &mut model);
        chrome.remember_command("new-tab");
        chrome.touch();
        assert!(file.save(&model, &mut panes, &clients, &records, &settings, &chrome));
        // A server that dies while it writes the third copy.
        memory.write_all_at(b"{\"torn", SECOND_OFFSET + HEADER_BYTES).unwrap();
        let saved = open().load().unwrap();
        assert_eq!(
            (saved.created, saved.command_history),
            (settings.created().as_secs(), vec!["new-tab".to_owned()])
        );
        assert_eq!(
            Vec::from_iter(saved.slots.values().map(|slot| slot.spec.args.len())),
            [0, 1]
        );
        assert_eq!(saved.model.pane(PaneId(2)), model.pane(PaneId(2)));
    }
}
