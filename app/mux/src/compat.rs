//! Deprecated names, kept for compatibility.

use crate::{Mode, Model, PaneId, View};

/// The old name of [`crate::PaneCountRange`].
#[deprecated(note = "renamed to `PaneCountRange`")]
pub type Fit = crate::PaneCountRange;

/// The old name of [`crate::FocusPolicy`].
#[deprecated(note = "renamed to `FocusPolicy`")]
pub type Follow = crate::FocusPolicy;

/// The old name of [`crate::OpenRequest`].
#[deprecated(note = "renamed to `OpenRequest`")]
pub type Opening = crate::OpenRequest;

/// The old name of [`crate::PaneStyle`].
#[deprecated(note = "renamed to `PaneStyle`")]
pub type PaneLook = crate::PaneStyle;

/// The old name of [`crate::ApplyError`].
#[deprecated(note = "renamed to `ApplyError`")]
pub type Refusal = crate::ApplyError;

/// The old name of [`crate::FloatVisibility`].
#[deprecated(note = "renamed to `FloatVisibility`")]
pub type Sight = crate::FloatVisibility;

/// The old name of [`crate::PanePosition`].
#[deprecated(note = "renamed to `PanePosition`")]
pub type Spot = crate::PanePosition;

/// The old name of [`crate::SurplusPolicy`].
#[deprecated(note = "renamed to `SurplusPolicy`")]
pub type Surplus = crate::SurplusPolicy;

/// The old name of [`crate::WaitCondition`].
#[deprecated(note = "renamed to `WaitCondition`")]
pub type Until = crate::WaitCondition;

impl Model {
    /// The old name of [`Self::set_view`].
    #[deprecated(note = "renamed to `set_view`")]
    pub fn look(&mut self, view: &View) {
        self.set_view(view);
    }

    /// The old name of [`Self::base_mode`].
    #[deprecated(note = "renamed to `base_mode`")]
    #[must_use]
    pub fn home(&self) -> Mode {
        self.base_mode()
    }

    /// The old name of [`Self::set_base_mode`].
    #[deprecated(note = "renamed to `set_base_mode`")]
    pub fn set_home(&mut self, pane: PaneId, mode: Mode) {
        self.set_base_mode(pane, mode);
    }
}
