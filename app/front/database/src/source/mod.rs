//! A pane's data: the live monitor of its server, or the history at the time cursor.

#[cfg(test)]
mod fixture;
mod live;
mod past;

use std::{sync::Arc, time::Duration};

use qd_core::{Handle, Timestamp, Wake, supervise::PendingReply};
use qd_database::{
    connection::Target,
    control::EndRequest,
    history::Load,
    model::{Session, Snapshot},
    monitor::{Command, Reply, View},
};
use qd_mux::PaneSpec;
use qd_pane::{HistoryLoader, OpenContext, PendingLoads, Recording, Refused, option, view::refused};

use live::LiveSource;
use past::{Past, ServerChoice};

/// The state of the server at the time cursor.
#[derive(Clone, Default)]
pub(crate) struct ServerData {
    /// The same `Arc` until something changes. It is the default while a past time is loaded, or there is no sample.
    ///
    /// One of the past counts its idle sessions in `idle`, and ranks its statements by the samples. It has no literals,
    /// stamps, replication or tables.
    pub(crate) snapshot: Arc<Snapshot>,
    /// The reason why there is no snapshot at the time cursor.
    pub(crate) notice: Option<String>,
}

enum Origin {
    Live(Box<LiveSource>),
    Replay(Recording, ServerChoice),
    #[cfg(test)]
    Fixture(Box<fixture::Fixture>),
}

/// One pane's access to a server. The monitor runs in this process, or in the root helper's worker while the root view
/// is on, and moves between them by itself. No method blocks.
pub(crate) struct Source {
    origin: Origin,
    /// The last argument of [`Source::set_time`].
    time: Option<Timestamp>,
    /// The loader of the past, while a time is chosen.
    loader: Option<HistoryLoader<Past>>,
    loads: PendingLoads,
    wake: Wake,
}

impl Source {
    /// Attaches to a server. Panes of one session share its monitor. New data and replies wake the session.
    pub(crate) fn attach(context: &OpenContext<'_>, target: Target) -> Result<Self, Refused> {
        Ok(Self::new(
            context,
            Origin::Live(Box::new(LiveSource::open(context, target)?)),
        ))
    }

    /// Opens the recording of [`OpenContext::replay`], on the server that the recorded pane's title names.
    pub(crate) fn replay(context: &OpenContext<'_>, recording: &Recording, spec: &PaneSpec) -> Self {
        let title = option(spec, "title").unwrap_or_default().to_owned();
        Self::new(context, Origin::Replay(recording.clone(), ServerChoice::Title(title)))
    }

    fn new(context: &OpenContext<'_>, origin: Origin) -> Self {
        let mut source = Self {
            origin,
            time: None,
            loader: None,
            loads: PendingLoads::clone(context.loads),
            wake: Arc::clone(&context.wake),
        };
        source.set_time(context.time.get());
        source
    }

    fn live(&self) -> Option<&LiveSource> {
        match &self.origin {
            Origin::Live(live) => Some(live),
            _ => None,
        }
    }

    /// Returns the server's name. A replay has one once a sample is loaded.
    pub(crate) fn name(&self) -> String {
        match (self.target(), &self.loader) {
            (Some(target), _) => target.name(),
            (None, loader) => loader.as_ref().map(|loader| loader.data().name).unwrap_or_default(),
        }
    }

    /// Returns the server. A replay has none.
    pub(crate) fn target(&self) -> Option<&Target> {
        match &self.origin {
            Origin::Live(live) => Some(live.target()),
            Origin::Replay(..) => None,
            #[cfg(test)]
            Origin::Fixture(fixture) => Some(&fixture.target),
        }
    }

    /// Returns the engine, whose restart also retries a refused login at once. A replay has none.
    pub(crate) fn engine(&self) -> Option<&dyn Handle> {
        Some(self.live()?.handle())
    }

    /// Attaches with another login, such as one with a password that the user has typed.
    pub(crate) fn log_in(&mut self, target: Target) -> Result<(), Refused> {
        self.origin = Origin::Live(Box::new(self.require_present()?.with_target(target)?));
        Ok(())
    }

    /// Returns the end of the recording in a replay.
    pub(crate) fn end_of_recording(&self) -> Option<Timestamp> {
        match &self.origin {
            Origin::Replay(recording, _) => recording.end,
            _ => None,
        }
    }

    /// Returns the time cursor that it has been given.
    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.time
    }

    /// Moves to a time in the past, or back to live data. The past is loaded in the background.
    pub(crate) fn set_time(&mut self, at: Option<Timestamp>) {
        self.time = at;
        let Some(at) = at.or(self.end_of_recording()) else {
            self.loader = None;
            return;
        };
        let mut loader = self.loader.take().unwrap_or_else(|| self.start_loader());
        loader.request(at, self.loads.start());
        self.loader = Some(loader);
    }

    fn start_loader(&self) -> HistoryLoader<Past> {
        let wake = Arc::clone(&self.wake);
        match &self.origin {
            Origin::Live(live) => HistoryLoader::start(Past::default(), wake, Past::from_notice, live.history_reader()),
            #[cfg(test)]
            Origin::Fixture(fixture) => fixture.start_loader(wake),
            Origin::Replay(recording, choice) => {
                let recording = recording.clone();
                let choice = choice.clone();
                let load = move |at| (Past::from_recording(&recording, &choice, at), None);
                HistoryLoader::start(Past::default(), wake, Past::from_notice, load)
            }
        }
    }

    /// Returns whether it shows the past, in which nothing can be ended or explained.
    pub(crate) fn is_past(&self) -> bool {
        self.loader.is_some()
    }

    /// Returns the snapshot at the time cursor.
    pub(crate) fn data(&self) -> ServerData {
        match &self.loader {
            Some(loader) => loader.data().data,
            None => ServerData {
                snapshot: self.present().unwrap_or_default(),
                notice: None,
            },
        }
    }

    /// Returns the latest snapshot, whatever time is chosen. A replay has none.
    pub(crate) fn present(&self) -> Option<Arc<Snapshot>> {
        #[cfg(test)]
        if let Origin::Fixture(fixture) = &self.origin {
            return Some(Arc::clone(&fixture.snapshot));
        }
        self.live()?.snapshot()
    }

    /// Returns the load of the `period` up to the time cursor, oldest first. A bucket without a sample is `None`.
    ///
    /// The present has an hour of it, and the past at least ten minutes.
    pub(crate) fn load(&self, period: Duration, buckets: usize) -> Vec<Option<Load>> {
        let (history, end) = match (&self.loader, &self.origin) {
            (Some(loader), _) => {
                let past = loader.data();
                (past.history, past.time)
            }
            (None, Origin::Live(live)) => (live.history(), live.handle().snapshot().time),
            #[cfg(test)]
            (None, Origin::Fixture(fixture)) => (Arc::clone(&fixture.history), fixture.snapshot.time),
            (None, Origin::Replay(..)) => return vec![None; buckets],
        };
        history.lock().load(end, period, buckets)
    }

    /// Sets the view that this pane shows, which the monitor then reads. A hidden pane should show [`View::Sessions`].
    pub(crate) fn show(&self, view: View) {
        if let Some(live) = self.live() {
            live.show(view);
        }
    }

    /// Returns whether the root view would show more.
    pub(crate) fn is_restricted(&self) -> bool {
        self.target().is_some_and(qd_database::monitor::needs_root) && !qd_root::is_active()
    }

    /// Cancels or terminates the session that the user has confirmed, and records that as a change.
    ///
    /// The reply is [`Reply::Ended`] or [`Reply::NeedsSudo`]. After the latter, run `qd db` under sudo in a pane.
    pub(crate) fn end(&self, request: EndRequest) -> Result<PendingReply<Reply>, Refused> {
        self.call(Command::End(request))
    }

    /// Requests the plan of a session's statement. The reply is [`Reply::Plan`] or [`Reply::NeedsSudo`].
    pub(crate) fn explain(&self, session: &Session) -> Result<PendingReply<Reply>, Refused> {
        self.call(Command::Explain(Box::new(session.clone())))
    }

    fn call(&self, command: Command) -> Result<PendingReply<Reply>, Refused> {
        #[cfg(test)]
        if let Origin::Fixture(fixture) = &self.origin {
            return Err(fixture.receive(command));
        }
        self.require_present()?.handle().call(command).map_err(refused)
    }

    fn require_present(&self) -> Result<&LiveSource, Refused> {
        let live = self.live().filter(|_| !self.is_past());
        live.ok_or_else(|| Refused("this pane shows the past".to_owned()))
    }
}
