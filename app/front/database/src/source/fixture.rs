//! A source without a monitor, whose samples the pane's tests supply.

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::Wake;
use qd_database::{
    connection::Target,
    history::{Encoder, History, ServerName},
    model::Snapshot,
    monitor::Command,
};
use qd_pane::{HistoryLoader, PendingLoads, Refused};
use qd_redact::Redactor;

use super::{Origin, Source, past::Past};

pub(super) struct Fixture {
    pub(super) target: Target,
    pub(super) snapshot: Arc<Snapshot>,
    pub(super) history: Arc<Mutex<History>>,
    encoder: Encoder,
    commands: Mutex<Vec<Command>>,
}

impl Fixture {
    pub(super) fn start_loader(&self, wake: Wake) -> HistoryLoader<Past> {
        let history = Arc::clone(&self.history);
        let load = move |at| (Past::from_history(Arc::clone(&history), at), None);
        HistoryLoader::start(Past::default(), wake, Past::from_notice, load)
    }

    /// Stores a command, and returns the error that stands for its reply.
    pub(super) fn receive(&self, command: Command) -> Refused {
        self.commands.lock().push(command);
        "the fixture has no server".into()
    }
}

impl Source {
    pub(crate) fn without_monitor(target: Target) -> Self {
        let name = ServerName {
            key: target.name(),
            shown: target.name(),
        };
        let fixture = Fixture {
            target,
            snapshot: Arc::default(),
            history: Arc::default(),
            encoder: Encoder::new(name),
            commands: Mutex::default(),
        };
        Self {
            origin: Origin::Fixture(Box::new(fixture)),
            time: None,
            loader: None,
            loads: PendingLoads::default(),
            wake: Arc::new(|| {}),
        }
    }

    fn fixture(&mut self) -> &mut Fixture {
        match &mut self.origin {
            Origin::Fixture(fixture) => fixture,
            _ => unreachable!("the source has a monitor"),
        }
    }

    /// Makes a snapshot the latest, and adds it to the history.
    pub(crate) fn publish(&mut self, snapshot: Snapshot) {
        let fixture = self.fixture();
        let entry = fixture.encoder.encode(&snapshot, &Redactor::default()).unwrap();
        fixture.history.lock().push(entry);
        fixture.snapshot = Arc::new(snapshot);
    }

    pub(crate) fn take_commands(&mut self) -> Vec<Command> {
        std::mem::take(self.fixture().commands.get_mut())
    }
}
