//! Opens one pane apart from its registry, and so on any thread.

use std::sync::Arc;

use qd_bus::{Bus, Outlet};
use qd_core::{Supervisor, Wake};
use qd_kit::TimeCursor;
use qd_mux::PaneSpec;
use qd_tty::Size;

use crate::{
    Fronts, OpenContext, Pane, PaneContext, PendingLoads, Recording, Refused,
    choice::Chooser,
    kind::{OpenFunction, SharedValues},
};

/// The owned form of an [`OpenContext`], with the function of one kind. The registry of a session creates it.
pub struct PaneOpener {
    pub(crate) chooser: Option<Chooser>,
    pub(crate) shell_dir: Option<std::path::PathBuf>,
    pub(crate) function: OpenFunction,
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) supervisor: Supervisor,
    pub(crate) session: PaneContext,
    pub(crate) fronts: Fronts,
    pub(crate) wake: Wake,
    pub(crate) time: TimeCursor,
    pub(crate) size: Size,
    pub(crate) bus: Arc<Bus>,
    pub(crate) outlet: Arc<Outlet>,
    pub(crate) shared: Arc<SharedValues>,
    pub(crate) loads: PendingLoads,
    pub(crate) replay: Option<Recording>,
}

impl PaneOpener {
    /// Opens the pane for use on this thread. Fails when an option is invalid, or the engine cannot be started.
    pub fn open(&self, spec: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
        match self.function {
            OpenFunction::Local(open) => open(&self.context(), spec),
            OpenFunction::Threaded(open) => Ok(open(&self.context(), spec)? as Box<dyn Pane>),
        }
    }

    /// Opens the pane for use on another thread. Returns `None` unless its kind is [`crate::PaneKind::threaded`].
    pub fn open_for_other_thread(&self, spec: &PaneSpec) -> Option<Result<Box<dyn Pane + Send>, Refused>> {
        match self.function {
            OpenFunction::Local(_) => None,
            OpenFunction::Threaded(open) => Some(open(&self.context(), spec)),
        }
    }

    fn context(&self) -> OpenContext<'_> {
        OpenContext {
            chooser: self.chooser.clone(),
            shell_dir: self.shell_dir.clone(),
            runtime: &self.runtime,
            supervisor: &self.supervisor,
            session: &self.session,
            fronts: self.fronts,
            bus: &self.bus,
            wake: Arc::clone(&self.wake),
            time: self.time.clone(),
            size: self.size,
            outlet: &self.outlet,
            shared: &self.shared,
            loads: &self.loads,
            replay: self.replay.as_ref(),
        }
    }
}
