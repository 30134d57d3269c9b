//! Stores the window of facts beside each frame, in memory and in a stream of its own.

use std::{collections::VecDeque, slice, sync::Arc};

use qd_core::Timestamp;
use qd_diagnosis::{Coverage, Window, text};
use qd_facts::{FactDecoder, FactEncoder, FactWriter, HOST_STREAM, StoreError, redact};
use qd_host_model::{Change, HostSnapshot};
use qd_recorder::{Reader, Recorder};
use qd_redact::Redactor;

use super::{History, Storage, load_with_changes, recent::RecentFrames};
use crate::HostFacts;

/// A pane's snapshot may be a few samples behind the engine.
const MAX_LIVE_WINDOWS: usize = 4;

pub(super) struct StoredFacts {
    writer: FactWriter,
    encoder: FactEncoder,
    /// The entries of `encoder`. They are redacted with `rules` when they are loaded.
    recent: RecentFrames,
    rules: Redactor,
}

impl Default for StoredFacts {
    fn default() -> Self {
        Self {
            writer: FactWriter::new(HOST_STREAM),
            encoder: FactEncoder::default(),
            recent: RecentFrames::default(),
            rules: Redactor::default(),
        }
    }
}

impl StoredFacts {
    /// Stores a window. It is a keyframe if its frame `is_full`, so that a bundle has the facts of all its frames.
    pub(super) fn add(
        &mut self,
        window: &Window,
        is_full: bool,
        rules: &Redactor,
        recorder: Option<&Recorder>,
    ) -> Result<(), StoreError> {
        if is_full {
            self.encoder.reset();
            self.writer.reset();
            self.rules = rules.clone();
        }
        let windows = slice::from_ref(window);
        self.recent
            .push(window.end, self.encoder.encode(windows, None)?, is_full);
        recorder.map_or(Ok(()), |recorder| {
            self.writer.write(window.end, windows, rules, recorder)
        })
    }
}

/// The last windows, newest first.
pub(super) type LiveWindows = VecDeque<Arc<Window>>;

impl History {
    /// Sets the facts that are stored with the state at the window's end.
    pub fn set_window(&self, window: &Arc<Window>) {
        let mut windows = self.windows.lock();
        windows.push_front(Arc::clone(window));
        windows.truncate(MAX_LIVE_WINDOWS);
    }

    /// Returns the facts of one of the last few samples, without redaction.
    #[must_use]
    pub fn window(&self, time: Timestamp) -> Option<Arc<Window>> {
        self.windows.lock().iter().find(|window| window.end == time).cloned()
    }

    fn recent_window(&self, time: Timestamp) -> Option<Window> {
        let (segment, rules) = {
            let facts = self.facts.lock();
            let segment = facts
                .recent
                .segments
                .iter()
                .rfind(|it| (it.first..=it.last).contains(&time))?;
            (segment.clone(), facts.rules.clone())
        };
        let mut decoder = FactDecoder::default();
        let mut windows = segment
            .frames()
            .into_iter()
            .filter_map(|entry| decoder.decode(&entry).ok()?.pop());
        Some(redact(&windows.find(|window| window.end == time)?, &rules))
    }
}

fn load_window(time: Timestamp, history: Option<&History>, storage: Storage<'_>) -> Result<Option<Window>, StoreError> {
    let path = match (history.and_then(|history| history.recent_window(time)), storage) {
        (None, Storage::Recorder(recorder)) => recorder.path(),
        (None, Storage::File(path)) => path,
        (recent, _) => return Ok(recent),
    };
    let windows = qd_facts::load(&Reader::open(path)?, HOST_STREAM, time)?;
    Ok(windows.into_iter().find(|window| window.end == time))
}

/// Returns the same as [`load_with_changes`] and the state's facts, from which its findings are diagnosed again.
#[must_use]
pub fn load_with_facts(
    at: Timestamp,
    history: Option<&History>,
    storage: Storage<'_>,
) -> (HostSnapshot, Arc<[Change]>, HostFacts) {
    let (mut snapshot, changes) = load_with_changes(at, history, storage);
    let mut facts = HostFacts::default();
    if let Some(state) = &mut snapshot.state {
        match load_window(state.sample.time, history, storage) {
            Ok(Some(window)) => facts = HostFacts::new(Arc::new(window)),
            Ok(None) => {}
            Err(error) => facts.add_gap(Coverage::hidden(
                "facts",
                text!("Cannot load the facts: {}", error.to_string()),
            )),
        }
        facts.rediagnose(Arc::make_mut(state));
    }
    (snapshot, changes, facts)
}
