//! The multiplexer as a pure model: tabs, panes, the layout tree, focus, key modes and the command registry.
//!
//! This crate does no I/O, reads no clock and starts no process. Actions return [`Effect`]s for the session to carry
//! out. The property tests rely on it being deterministic.

mod action;
mod arrange;
mod arrangement;
mod console;
mod context;
mod error;
mod ids;
mod keymap;
mod layout;
mod mode;
mod model;
mod parse;
mod place;
mod plugin;
mod prune;
mod registry;
mod sessions;
mod spec;
mod verbs;
mod words;

pub use action::{Action, Change, CopyKeys, CopyOp, Extent, Format, Invocation, Styling, Target};
pub use arrange::{Arrange, LayoutSource, OpenRequest, PaneOp, Scope, SurplusPolicy};
pub use console::{ConsoleOp, Rule, RuleKind};
pub use context::{Context, enabled};
pub use error::{ActionError, ApplyError, WordsError};
pub use ids::{Axis, Direction, PaneId, ParseWordError, Side, TabId};
pub use keymap::{Binding, Keymap};
pub use layout::Border;
pub use mode::Mode;
pub use model::{Edge, Effect, Frames, KeyOutcome, Model, PaneInfo, PaneState, Part, Placement, Tab, View};
pub use place::{Coordinates, FocusPolicy, Measure, PanePosition, PaneStyle, Rgb, WaitCondition, side_for_view};
pub use plugin::{LaunchMode, PluginMessage, PluginOp};
pub use registry::{Arg, ArgForm, ArgKind, Category, Command, Danger, Required, closest, command, registry};
pub use sessions::{BundleScreens, SessionOp};
pub use spec::{
    Dim, FloatSpec, FloatVisibility, LayoutSpec, Node, OnExit, PaneCountRange, PaneSpec, SwapLayout, TabSpec,
};
pub use verbs::{VERBS, Verb};
pub use words::{join_words, split_words};

#[cfg(test)]
mod tests;
