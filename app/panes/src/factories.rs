//! [`PaneRegistry`] with the released fronts.

use std::{
    path::Path,
    sync::{Arc, mpsc::Receiver},
    time::Duration,
};

use qd_bus::{Bus, Outlet};
use qd_core::Wake;
use qd_mux::PaneSpec;
use qd_pane::PaneRegistry;
use qd_tty::Size;

use crate::{Pane, PaneContext, PaneKind, Recording, Refused, TestKinds, TimeCursor};

/// Opens the engine panes of one session.
pub struct Factories(PaneRegistry);

#[allow(missing_docs, reason = "`PaneRegistry` documents the methods that are forwarded")]
impl Factories {
    pub fn with_time_cursor(wake: Wake, test_kinds: TestKinds, context: PaneContext, time: TimeCursor) -> Self {
        Self(PaneRegistry::new(crate::FRONTS, wake, test_kinds, context, time))
    }

    /// Opens a search over these sources. Relative names start at `root`. Fails when its engine cannot be started.
    #[cfg(feature = "search")]
    pub fn search_everything(
        &self,
        sources: Vec<Arc<dyn qd_search_source::Source>>,
        root: std::path::PathBuf,
    ) -> Result<crate::SearchPane, Refused> {
        let (wake, time) = (Arc::clone(self.0.wake()), self.time().clone());
        crate::SearchPane::everything(self.0.supervisor()?, wake, time, sources, root)
    }

    pub fn set_socket_dir(&mut self, dir: &Path) {
        self.0.set_socket_dir(dir)
    }

    pub fn set_log_config(&mut self, config: &qd_config::LogConfig) {
        self.0.set_log_config(config)
    }

    pub fn bus(&self) -> &Arc<Bus> {
        self.0.bus()
    }

    pub fn time(&self) -> &TimeCursor {
        self.0.time()
    }

    pub fn runtime(&self) -> Result<&tokio::runtime::Handle, Refused> {
        self.0.runtime()
    }

    pub fn pane_kinds(&self) -> impl Iterator<Item = &'static PaneKind> + use<> {
        self.0.pane_kinds()
    }

    pub fn kind(&self, name: &str) -> Option<&'static PaneKind> {
        self.0.kind(name)
    }

    pub fn kinds(&self) -> Vec<(String, String)> {
        self.0.kinds()
    }

    pub fn make(&self, spec: &PaneSpec, size: Size, outlet: &Arc<Outlet>) -> Result<Box<dyn Pane>, Refused> {
        self.0.make(spec, size, outlet)
    }

    pub fn make_replayed(
        &self,
        spec: &PaneSpec,
        size: Size,
        outlet: &Arc<Outlet>,
        recording: &Recording,
    ) -> Result<Box<dyn Pane>, Refused> {
        self.0.make_replayed(spec, size, outlet, recording)
    }

    pub fn is_loading_history(&self) -> bool {
        self.0.is_loading_history()
    }

    pub fn drain(&self, deadline: Duration) -> Receiver<()> {
        self.0.drain(deadline)
    }

    pub fn shut_down(&self, deadline: Duration) {
        self.0.shut_down(deadline)
    }
}
