//! The `allow` option of panes that listen.

use qd_mux::PaneSpec;
use qd_os::access::Access;

use crate::Refused;

/// Returns the access that the pane's `allow` option selects, if it has one.
pub fn from_spec(spec: &PaneSpec) -> Result<Option<Access>, Refused> {
    match spec.args.get("allow").map(|value| value.trim()) {
        None | Some("") => Ok(None),
        Some("owner") => Ok(Some(Access::Owner)),
        Some("everyone") => Ok(Some(Access::Everyone)),
        Some(other) => Err(Refused(format!(
            "invalid `allow` value `{other}`: expected owner or everyone"
        ))),
    }
}
