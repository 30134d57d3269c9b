//! The kernel pane.

use qd_mux::PaneSpec;

use crate::{Pane, PaneKind, Refused, kind::OpenContext};

pub(crate) const KIND: PaneKind = PaneKind::new("kernel", "kernel", open);

fn open(_context: &OpenContext<'_>, _spec: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    Err(Refused("unsupported pane `kernel`".to_owned()))
}
