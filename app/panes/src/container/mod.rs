//! The pane of Docker, Podman and local containers.

use qd_mux::PaneSpec;

use crate::{Pane, PaneKind, Refused, kind::OpenContext};

pub(crate) const KIND: PaneKind = PaneKind::new("container", "Docker, Podman and local containers", open);

fn open(_: &OpenContext<'_>, _: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    Err(Refused("unsupported".to_owned()))
}
