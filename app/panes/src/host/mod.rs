//! The host pane.

mod source;

use qd_mux::PaneSpec;

use crate::{Pane, PaneKind, Refused, kind::OpenContext};

pub(crate) const KIND: PaneKind = PaneKind::new("host", "host", open);

fn open(_context: &OpenContext<'_>, _spec: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    Err(Refused("unsupported pane `host`".to_owned()))
}
