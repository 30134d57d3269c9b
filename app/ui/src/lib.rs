//! Themes, bars, pane frames and overlays (pickers, prompts, viewers, questions, toasts).
//!
//! This crate turns data into cells and input into choices. It never acts on the session, reads a file or reads the
//! clock.

pub mod bars;
mod canvas;
pub mod edit;
pub mod overlay;
pub mod pane_frame;
pub mod theme;

pub use canvas::{blit, fit, width, wrap};
pub use overlay::{
    Completer, Completion, Confirm, ConfirmKind, Feed, KeyMenu, Level, Multi, Outcome, Overlay, PickItem, Picker,
    Prompt, Submit, Toasts, Turnover, Verb, Viewer, ViewerLine,
};
pub use theme::{Glyphs, Marks, ResolvedTheme, Role, RoleKind, Surface, Theme, ThemeError, contrast_ratio};
