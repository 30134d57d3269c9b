//! The pane kind `service` for a Kubernetes workload. The host front owns the kind, and passes such a pane on.

use qd_mux::PaneSpec;

use crate::{OpenContext, Pane, Refused, extension};

type OpenMap = fn(&OpenContext<'_>, &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused>;

extension! {
    /// The map of a workload, which leads its tab.
    WorkloadMap {
        /// Opens the pane whose options are those of a [`qd_kit::service::ServiceRef::Workload`].
        open: OpenMap,
    }
}

/// Opens the map of the workload that `spec` names. Fails in a build without Kubernetes.
pub fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let Some(map) = context.fronts.extensions::<WorkloadMap>().next() else {
        return Err(Refused(context.fronts.missing_engine_error("kube").unwrap_or_default()));
    };
    (map.open)(context, spec)
}
