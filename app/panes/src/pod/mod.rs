//! The pane of WASI pods, from a manifest or as a node of a cluster.

use qd_mux::PaneSpec;

use crate::{Pane, PaneKind, Refused, kind::OpenContext};

pub(crate) const KIND: PaneKind = PaneKind::new("pod", "WASI pods, from a manifest or as a node of a cluster", open);

fn open(_: &OpenContext<'_>, _: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    Err(Refused("unsupported".to_owned()))
}
