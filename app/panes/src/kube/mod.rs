//! The pane of the pods and other resources of a Kubernetes cluster.

use qd_mux::PaneSpec;

use crate::{Pane, PaneKind, Refused, kind::OpenContext};

pub(crate) const KIND: PaneKind = PaneKind::new("kube", "the pods and other resources of a Kubernetes cluster", open);

fn open(_: &OpenContext<'_>, _: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    Err(Refused("unsupported".to_owned()))
}
