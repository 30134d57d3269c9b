//! Fills overlays from the session's state. They keep none of it: the chrome holds them while they are open.

pub(crate) mod confirm;
pub(crate) mod new_pane;
pub(crate) mod palette;
pub(crate) mod pickers;
pub(crate) mod prompts;
pub(crate) mod search;
pub(crate) mod sessions;
pub(crate) mod viewers;

use std::any::Any;

use qd_ui::{Multi, PickItem, Picker};

use crate::{builtin::Timeline, chrome::OpenOverlay, record::Board};

/// Returns whether an overlay looks like a pane, so that users expect the leader to work in it.
pub(crate) fn closes_on_leader(open: &OpenOverlay) -> bool {
    let overlay: &dyn Any = &*open.overlay;
    overlay.is::<search::SearchOverlay>() || overlay.is::<Timeline>() || overlay.is::<Board>()
}

fn item(id: impl Into<String>, label: impl Into<String>, detail: impl Into<String>) -> PickItem {
    PickItem {
        id: id.into(),
        label: label.into(),
        detail: detail.into(),
        ..PickItem::default()
    }
}

fn picker(title: &str, items: impl IntoIterator<Item = PickItem>) -> Picker {
    Picker::new(title, items.into_iter().collect(), Multi::No)
}
