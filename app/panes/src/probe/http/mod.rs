//! The http probe.

use qd_mux::PaneSpec;

use crate::{Pane, Refused, kind::OpenContext};

pub(super) fn open(_context: &OpenContext<'_>, _spec: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    Err(Refused("unsupported pane `http`".to_owned()))
}
