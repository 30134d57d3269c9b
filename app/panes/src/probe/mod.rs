//! The probe pane.

mod http;
mod profile;

use qd_mux::PaneSpec;

use crate::{
    Pane, PaneKind, Refused,
    kind::{OpenContext, option},
};

pub(crate) const KIND: PaneKind = PaneKind::new("probe", "probe", open);

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane>, Refused> {
    match option(spec, "probe") {
        Some("http") => http::open(context, spec),
        _ => profile::open(context, spec),
    }
}
