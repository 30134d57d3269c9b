//! The interface between a pane and its session.

use std::time::Instant;

use qd_frame::Frame;
use qd_kit::capability::Absent;
use qd_mux::{Action, Mode, PaneId};
use qd_plugin_protocol::session::PluginHandle;
use qd_tty::{InputEvent, Rect, Size};
use qd_ui::ResolvedTheme;

use crate::{
    Cursor, Focus, PaneEvent, Refused, Screen, TerminalPane,
    capability::{Controls, Lifecycle, Monitor, Process, Recordable, RootViewAware, RowList, Scrollback, Searchable},
};

/// A pane of a session. The session may wrap any call in `catch_unwind`, so that a panic only crashes that pane.
///
/// These methods draw a pane and pass input to it. Everything else is a [capability](crate::capability): a pane
/// implements that trait, and returns `self` from its accessors. A wrapper returns the capability of its inner pane.
pub trait Pane {
    /// Returns the pane's kind, as layouts name it.
    fn kind(&self) -> &str;

    /// Draws into `area` of `frame`. Returns the text cursor if the pane has the focus.
    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor;

    /// Sets the size of the area inside the pane's frame.
    fn resize(&mut self, size: Size);

    /// Handles input, with mouse positions relative to the pane's contents. Returns whether it was used.
    fn input(&mut self, event: &InputEvent) -> bool;

    /// Performs an action on the pane's contents, such as scrolling, copying or writing. Fails when the action is
    /// unsupported or fails.
    fn act(&mut self, action: &Action) -> Result<(), Refused>;

    /// Returns the text at the right end of the pane's frame, such as an exit status.
    fn status(&self) -> String;

    /// Takes the events for the session.
    fn events(&mut self) -> Vec<PaneEvent>;

    /// Restarts the pane's process or engine. Fails when it cannot be started.
    fn restart(&mut self) -> Result<(), Refused>;

    /// Returns whether its process or engine has exited.
    fn is_dead(&self) -> bool;

    /// Returns the visible text, one line per row.
    fn screen_text(&self) -> String;

    /// Returns the whole text, with scrollback.
    fn full_text(&self) -> String {
        self.screen_text()
    }

    /// Returns the text for copy mode in a pane without a [`Pane::screen`].
    fn copy_text(&self) -> String {
        self.screen_text()
    }

    /// Returns the key mode while the pane has the focus: `Raw` for a program's screen, and otherwise `Nav`.
    fn home(&self) -> Mode {
        Mode::Raw
    }

    /// Returns when the pane needs another draw even if nothing wakes the session. It is read after every draw.
    fn due(&self) -> Option<Instant> {
        None
    }

    // Capabilities

    /// Returns its actions, key hints and prompts.
    fn controls(&self) -> &dyn Controls {
        &Absent
    }

    /// Returns the same value as [`Pane::controls`], for changing it.
    fn controls_mut(&mut self) -> &mut dyn Controls {
        Absent::exclusive()
    }

    /// Returns its selection and filter.
    fn row_list(&self) -> &dyn RowList {
        &Absent
    }

    /// Returns the same value as [`Pane::row_list`], for changing it.
    fn row_list_mut(&mut self) -> &mut dyn RowList {
        Absent::exclusive()
    }

    /// Returns its contents for the session's search.
    fn searchable(&mut self) -> &mut dyn Searchable {
        Absent::exclusive()
    }

    /// Returns its part in recordings, bundles and replays.
    fn recordable(&self) -> &dyn Recordable {
        &Absent
    }

    /// Returns its problems and incidents, and its wishes for the layout.
    fn monitor(&self) -> &dyn Monitor {
        &Absent
    }

    /// Returns its reaction to the root view.
    fn root_view(&self) -> &dyn RootViewAware {
        &Absent
    }

    /// Returns the same value as [`Pane::root_view`], for changing it.
    fn root_view_mut(&mut self) -> &mut dyn RootViewAware {
        Absent::exclusive()
    }

    /// Returns its running work, and the state that outlasts an upgrade.
    fn lifecycle(&self) -> &dyn Lifecycle {
        &Absent
    }

    /// Returns the same value as [`Pane::lifecycle`], for changing it.
    fn lifecycle_mut(&mut self) -> &mut dyn Lifecycle {
        Absent::exclusive()
    }

    /// Returns its scroll position and text selection.
    fn scrollback(&self) -> &dyn Scrollback {
        &Absent
    }

    /// Returns its program and PTY.
    fn process(&self) -> &dyn Process {
        &Absent
    }

    /// Returns the screen of a terminal or a VM console.
    fn screen(&mut self) -> Option<&mut dyn Screen> {
        None
    }

    /// Returns the pane as a terminal, if it is one.
    fn terminal(&mut self) -> Option<&mut TerminalPane> {
        None
    }

    /// Returns the zellij plugin that the pane runs.
    fn plugin(&self) -> Option<&dyn PluginHandle> {
        None
    }
}

/// Returns the prefix of the haystack IDs of one part of a pane.
pub fn part_id(pane: PaneId, part: u32) -> Vec<u8> {
    [pane.0.to_be_bytes(), part.to_be_bytes()].concat()
}

/// Returns the error for an action that a kind of pane does not have.
pub fn unsupported(kind: &str, action: &Action) -> Refused {
    Refused(format!("`{}` is unsupported in a {kind} pane", action.name()))
}
