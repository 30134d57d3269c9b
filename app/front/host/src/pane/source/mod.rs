//! The host pane's data: the live engine, or its history at the time cursor.

mod incidents;
mod live;

use std::{collections::BTreeMap, ops::Range, path::PathBuf, sync::Arc};

use qd_core::{Handle, Timestamp, Wake};
use qd_history::{Second, ServiceHistory};
use qd_history_store::HistoryStore;
use qd_host_model::{Change, HostSnapshot};
use qd_pane::{HistoryLoader, OpenContext, PendingLoads, Recording, Refused, incident::Incident};
use qd_recorder::{Reader, Recorder, RecorderError};
use qd_watch::{
    HostFacts,
    history::{Storage, load_with_facts},
    service_history,
};

pub(crate) use incidents::service_key;
use live::LiveSource;

/// A snapshot with the changes and facts that were known at its time.
#[derive(Clone, Default)]
pub(crate) struct HostData {
    pub(crate) snapshot: Arc<HostSnapshot>,
    pub(crate) changes: Arc<[Change]>,
    pub(crate) facts: HostFacts,
}

impl HostData {
    fn from_notice(text: String) -> Self {
        let snapshot = HostSnapshot {
            notice: Some(text),
            ..HostSnapshot::default()
        };
        Self {
            snapshot: Arc::new(snapshot),
            ..Self::default()
        }
    }
}

impl From<(HostSnapshot, Arc<[Change]>, HostFacts)> for HostData {
    fn from((snapshot, changes, facts): (HostSnapshot, Arc<[Change]>, HostFacts)) -> Self {
        Self {
            snapshot: Arc::new(snapshot),
            changes,
            facts,
        }
    }
}

/// The place of the services' past histories.
pub(crate) enum ServiceArchive {
    /// The session's store, and its recording if it has one.
    Session(Option<Arc<Recorder>>),
    Replay(PathBuf),
}

impl ServiceArchive {
    /// Returns the histories of services in a period. It blocks.
    pub(crate) fn load(
        &self,
        services: &[&str],
        period: Range<Second>,
    ) -> Result<BTreeMap<String, ServiceHistory>, RecorderError> {
        let (path, store) = match self {
            Self::Session(recorder) => (recorder.as_deref().map(Recorder::path), Some(&**HistoryStore::global())),
            Self::Replay(path) => (Some(path.as_path()), None),
        };
        service_history::load(services, period, store, path.map(Reader::open).transpose()?.as_ref())
    }
}

enum Origin {
    Live(LiveSource),
    Replay(Recording),
}

/// The samples and findings that one host pane shows.
pub(crate) struct HostSource {
    origin: Origin,
    /// The loader of the past, while a time is chosen.
    loader: Option<HistoryLoader<HostData>>,
    loads: PendingLoads,
    wake: Wake,
}

impl HostSource {
    /// Connects to the session's host engine, or to the recording in a replay. New data wakes the session.
    pub(crate) fn open(context: &OpenContext<'_>) -> Result<Self, Refused> {
        let origin = match context.replay {
            Some(recording) => Origin::Replay(recording.clone()),
            None => Origin::Live(LiveSource::open(context)?),
        };
        let mut source = Self {
            origin,
            loader: None,
            loads: PendingLoads::clone(context.loads),
            wake: Arc::clone(&context.wake),
        };
        if context.replay.is_some() {
            source.set_time(context.time.get());
        }
        Ok(source)
    }

    /// Moves to a time in the past, or back to live data. The state is loaded in the background.
    pub(crate) fn set_time(&mut self, at: Option<Timestamp>) {
        let Some(at) = at.or(self.end()) else {
            self.loader = None;
            return;
        };
        let mut loader = self.loader.take().unwrap_or_else(|| self.start_loader());
        loader.request(at, self.loads.start());
        self.loader = Some(loader);
    }

    fn start_loader(&self) -> HistoryLoader<HostData> {
        let wake = Arc::clone(&self.wake);
        match &self.origin {
            Origin::Live(live) => HistoryLoader::start(self.data(), wake, HostData::from_notice, live.history_reader()),
            Origin::Replay(recording) => {
                let path = recording.path.clone();
                HistoryLoader::start(HostData::default(), wake, HostData::from_notice, move |at| {
                    (load_with_facts(at, None, Storage::File(&path)).into(), None)
                })
            }
        }
    }

    /// Returns the state at the chosen time. Its snapshot is the same `Arc` until something changes.
    pub(crate) fn data(&self) -> HostData {
        match (&self.loader, &self.origin) {
            (Some(loader), _) => loader.data(),
            (None, Origin::Live(live)) => live.data(),
            (None, Origin::Replay(_)) => HostData::default(),
        }
    }

    pub(crate) fn service_archive(&self) -> ServiceArchive {
        match &self.origin {
            Origin::Live(live) => ServiceArchive::Session(live.recorder()),
            Origin::Replay(recording) => ServiceArchive::Replay(recording.path.clone()),
        }
    }

    /// Returns the incidents of the present, whatever time is chosen. A replay has none.
    pub(crate) fn incidents(&self) -> Option<Arc<[Incident]>> {
        match &self.origin {
            Origin::Live(live) => live.incidents(),
            Origin::Replay(_) => None,
        }
    }

    /// Returns the watch over services' files. A replay has none.
    pub(crate) fn files(&self) -> Option<Arc<crate::files::FileWatch>> {
        match &self.origin {
            Origin::Live(live) => Some(live.files()),
            Origin::Replay(_) => None,
        }
    }

    /// Returns the end of the recording in a replay.
    pub(crate) fn end(&self) -> Option<Timestamp> {
        match &self.origin {
            Origin::Live(_) => None,
            Origin::Replay(recording) => recording.end,
        }
    }

    /// Returns the live engine. A replay has none.
    pub(crate) fn engine(&self) -> Option<&dyn Handle> {
        match &self.origin {
            Origin::Live(live) => Some(live.handle()),
            Origin::Replay(_) => None,
        }
    }
}
