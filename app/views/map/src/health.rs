//! The style of a node's health.

use qd_services::map::Health;
use qd_ui::Role;

/// Returns the glyph that carries the meaning without colour. An unknown state has none.
pub(crate) const fn health_mark(health: Health) -> Option<&'static str> {
    match health {
        Health::Unknown => None,
        Health::Healthy => Some("\u{2713}"),
        Health::Affected => Some("!"),
        Health::Failing => Some("\u{2717}"),
    }
}

/// Returns the colour of the mark.
pub(crate) const fn health_role(health: Health) -> Role {
    match health {
        Health::Unknown => Role::TextDim,
        Health::Healthy => Role::TextOk,
        Health::Affected => Role::TextWarn,
        Health::Failing => Role::TextError,
    }
}
