//! Where panes keep what outlives their session.

use std::path::PathBuf;

use qd_mux::PaneSpec;

/// The directory of a kind of pane: the pane's own `state`, else one below the person's state directory.
pub(crate) fn state_dir(spec: &PaneSpec, kind: &str) -> PathBuf {
    if let Some(dir) = spec.args.get("state") {
        return PathBuf::from(dir);
    }
    qd_config::Paths::resolve(&|name| std::env::var(name).ok())
        .state_dir
        .join(kind)
}
