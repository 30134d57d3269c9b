//! Deprecated names, kept for compatibility.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use crate::{Mode, Model, PaneId, View};
#[deprecated(note = "renamed to `PaneCountRange`")]
pub type Fit = crate::PaneCountRange;
#[deprecated(note = "renamed to `FocusPolicy`")]
pub type Follow = crate::FocusPolicy;
#[deprecated(note = "renamed to `OpenRequest`")]
pub type Opening = crate::OpenRequest;
#[deprecated(note = "renamed to `PaneStyle`")]
pub type PaneLook = crate::PaneStyle;
#[deprecated(note = "renamed to `ApplyError`")]
pub type Refusal = crate::ApplyError;
#[deprecated(note = "renamed to `FloatVisibility`")]
pub type Sight = crate::FloatVisibility;
#[deprecated(note = "renamed to `PanePosition`")]
pub type Spot = crate::PanePosition;
#[deprecated(note = "renamed to `SurplusPolicy`")]
pub type Surplus = crate::SurplusPolicy;
#[deprecated(note = "renamed to `WaitCondition`")]
pub type Until = crate::WaitCondition;

impl Model {
    #[deprecated(note = "renamed to `set_view`")]
    pub fn look(&mut self, view: &View) {
        self.set_view(view);
    }

    #[deprecated(note = "renamed to `base_mode`")]
    #[must_use]
    pub fn home(&self) -> Mode {
        self.base_mode()
    }

    #[deprecated(note = "renamed to `set_base_mode`")]
    pub fn set_home(&mut self, pane: PaneId, mode: Mode) {
        self.set_base_mode(pane, mode);
    }
}
