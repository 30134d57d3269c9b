//! The thread that scans for a pane, and reports conditions also while the pane is hidden.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::{Duration, Instant},
};

use qd_core::Wake;
use qd_facts::ConditionReporter;
use qd_vm_external::{Change, Error, Guest, Inventory, Manager, Scanner};

use super::{
    own,
    worker::{Request, RootWorker},
};

const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// The places in which a pane looks for guests.
#[derive(Clone)]
pub(super) struct Sources {
    /// The directory that stands for the machine, unless that is `/`.
    pub(super) root: Option<PathBuf>,
    /// The session's directory of sockets.
    pub(super) sockets: Option<PathBuf>,
}

impl Sources {
    fn scanner(&self) -> Scanner {
        self.root.clone().map_or_else(Scanner::default, Scanner::below)
    }

    fn has_root_view(&self) -> bool {
        self.root.is_none() && qd_root::is_active()
    }

    /// Returns whether a guest is reached through the root view.
    pub(super) fn uses_root_for(&self, guest: &Guest) -> bool {
        self.has_root_view() && !matches!(guest.manager, Manager::Qd | Manager::Session)
    }

    /// Changes a guest, if it is still in the same run. Blocks until the manager responds.
    pub(super) fn perform(&self, guest: &Guest, change: &Change) -> Result<(), Error> {
        let run_id = guest.run_id();
        match &self.sockets {
            Some(dir) if guest.manager == Manager::Qd => own::perform(&dir.join("vm"), guest, change),
            _ if self.uses_root_for(guest) => RootWorker::start()?.call(&Request::Perform {
                run_id,
                change: change.clone(),
            }),
            _ => self.scanner().perform(&run_id, change),
        }
    }
}

/// The root worker, with a scanner for the user's libvirt session.
struct RootScanner(RootWorker, Scanner);

fn scan_as_root(slot: &mut Option<RootScanner>, is_fresh: bool) -> Result<Inventory, Error> {
    let start = || Ok::<_, Error>(RootScanner(RootWorker::start()?, Scanner::default()));
    let mut scanner = slot.take().map_or_else(start, Ok)?;
    let mut all: Inventory = scanner.0.call(&Request::Scan { is_fresh })?;
    let session = slot.insert(scanner).1.scan_session();
    all.guests
        .retain(|it| it.pid.is_none() || session.guests.iter().all(|own| own.pid != it.pid));
    all.guests.extend(session.guests);
    all.warnings.extend(session.warnings);
    Ok(all)
}

/// The pane's end of the thread, which stops when this is dropped.
pub(super) struct Feed {
    latest: Arc<Mutex<Option<(Instant, Inventory)>>>,
    refresh: mpsc::SyncSender<()>,
}

impl Feed {
    pub(super) fn start(sources: Sources, wake: Wake) -> io::Result<Self> {
        let (refresh, requests) = mpsc::sync_channel(1);
        let feed = Self {
            latest: Arc::default(),
            refresh,
        };
        let latest = Arc::clone(&feed.latest);
        thread::Builder::new().name("qd-guests".into()).spawn(move || {
            let (reporter, mut scanner) = (ConditionReporter::default(), sources.scanner());
            let (mut root, mut own_vms, mut is_fresh) = (None, Vec::new(), false);
            loop {
                let as_root = sources.has_root_view().then(|| scan_as_root(&mut root, is_fresh));
                root.take_if(|_| !sources.has_root_view());
                let mut inventory = match as_root.filter(|_| sources.has_root_view()).transpose() {
                    Ok(Some(inventory)) => inventory,
                    other => {
                        let mut inventory = scanner.scan();
                        inventory
                            .warnings
                            .extend(other.err().map(|error| format!("cannot scan as root: {error}")));
                        inventory
                    }
                };
                // The panes of our own VMs report theirs.
                reporter.report(inventory.guests.iter().filter_map(Guest::condition));
                if let Some(dir) = &sources.sockets {
                    own_vms = own::list(&dir.join("vm"), &own_vms);
                }
                inventory.guests.extend(own_vms.iter().cloned());
                inventory.sort();
                // A hidden pane does not take its result, and needs no further wake-up.
                let scan = (Instant::now(), inventory);
                if latest.lock().is_ok_and(|mut slot| slot.replace(scan).is_none()) {
                    wake();
                }
                is_fresh = match requests.recv_timeout(SCAN_INTERVAL) {
                    Err(mpsc::RecvTimeoutError::Disconnected) => return,
                    request => request.is_ok(),
                };
                if is_fresh {
                    scanner.invalidate();
                }
            }
        })?;
        Ok(feed)
    }

    /// Returns a new scan with the time at which it ended.
    pub(super) fn take(&self) -> Option<(Instant, Inventory)> {
        self.latest.lock().ok()?.take()
    }

    /// Requests a scan that queries every manager.
    pub(super) fn refresh(&self) {
        let _is_pending = self.refresh.try_send(());
    }
}
