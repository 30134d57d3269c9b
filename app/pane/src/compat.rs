//! What the released interface of `qd-panes` needs in this crate.

use std::sync::LazyLock;

use qd_kit::TimeCursor;

/// The time cursor of callers that do not supply their own. Sessions do not use it.
pub static DEFAULT_TIME_CURSOR: LazyLock<TimeCursor> = LazyLock::new(TimeCursor::default);

impl crate::TerminalPane {
    /// Calls [`Self::keyframe`].
    #[deprecated(note = "renamed to `keyframe`")]
    pub fn picture(&mut self) -> Vec<u8> {
        self.keyframe()
    }
}
