//! An open overlay with its purpose, and the parts that several overlays share.

use qd_frame::Frame;
use qd_mux::{Action, Invocation, PaneId, SessionOp};
use qd_pane::SearchDirection;
use qd_tty::{Rect, Size};
use qd_ui::{
    Overlay, ResolvedTheme, Role, Submit,
    pane_frame::{FrameState, PaneFrame},
};

/// The meaning of an overlay's result.
#[derive(Debug, Clone)]
pub(crate) enum Purpose {
    Palette,
    CommandLine,
    /// Has no result.
    View,
    Pane,
    Tab,
    /// Detaches the chosen client.
    Client,
    Session,
    NewSession,
    RenameSession(String),
    EndSession(String),
    ForgetSession(String),
    Theme,
    Leader,
    Kind,
    PaneForm,
    RenamePane(PaneId),
    RenameTab,
    Search(PaneId, SearchDirection),
    /// Runs these actions on confirmation.
    Confirm(Vec<Invocation>),
    /// Runs this action on confirmation, provided that it still ends no other panes than these.
    EndPanes(Box<Invocation>, Vec<PaneId>),
    /// Runs a script's request on confirmation. The request fails when this token is dropped.
    Request(std::sync::Arc<()>),
    /// Pastes this on confirmation.
    Paste(PaneId, Vec<u8>),
    /// Takes the password for the root view. It has no result.
    Password,
    /// Supplies a command's missing argument.
    Argument(&'static str),
    /// Supplies the text of this action.
    Console(fn(String) -> qd_mux::ConsoleOp),
    /// Runs the chosen command. One that starts with `:` is put on the command line instead.
    Offer,
    /// Grants or denies the permissions that plugins wait for.
    Permissions(qd_plugin_protocol::session::PermissionRequest),
}

impl Purpose {
    pub(crate) fn with(self, overlay: impl Overlay) -> OpenOverlay {
        OpenOverlay {
            overlay: Box::new(overlay),
            purpose: self,
        }
    }

    /// Returns the action that a result stands for, if it is just one action.
    pub(crate) fn action(&self, result: &Submit) -> Option<Invocation> {
        let action = match (self, result) {
            (Self::Pane, Submit::Pick { ids, .. }) => Action::FocusPane(PaneId(ids.first()?.parse().ok()?)),
            (Self::Tab, Submit::Pick { ids, .. }) => Action::GoToTab(ids.first()?.parse().ok()?),
            (Self::Theme, Submit::Pick { ids, .. }) => Action::SetTheme(ids.first()?.clone()),
            (Self::Console(op), Submit::Text(text)) => op(text.clone()).into(),
            (Self::NewSession, Submit::Text(name)) => SessionOp::Switch(name.clone()).into(),
            (Self::RenameTab, Submit::Text(name)) => Action::RenameTab(name.clone()),
            (Self::RenamePane(id), Submit::Text(name)) => {
                let mut rename = Invocation::from(Action::RenamePane(name.clone()));
                rename.target.pane = Some(*id);
                return Some(rename);
            }
            _ => return None,
        };
        Some(action.into())
    }
}

pub(crate) struct OpenOverlay {
    pub(crate) overlay: Box<dyn Overlay>,
    pub(crate) purpose: Purpose,
}

pub(crate) fn hints(list: &[(&str, &str)]) -> Vec<(String, String)> {
    list.iter()
        .map(|(key, label)| ((*key).to_owned(), (*label).to_owned()))
        .collect()
}

/// Returns the outcome with which an overlay of [`Purpose::Offer`] runs a command.
pub(crate) fn run_command(line: &str) -> qd_ui::Outcome {
    qd_ui::Outcome::Submit(Submit::Pick {
        ids: vec![line.to_owned()],
        verb: None,
    })
}

/// Returns a box of this size in the middle of `area`, which must be at least as large.
pub(crate) fn centered(area: Rect, size: Size) -> Rect {
    let (x, y) = (area.x + (area.w - size.cols) / 2, area.y + (area.h - size.rows) / 2);
    Rect::new(x, y, size.cols, size.rows)
}

/// Clears a box and draws its border.
pub(crate) fn draw_box(frame: &mut Frame, outer: Rect, title: &str, right: &str, theme: &ResolvedTheme) {
    frame.fill(outer, theme.blank(Role::Background));
    let border = PaneFrame {
        title,
        right,
        state: FrameState::Focused,
        scroll: None,
        ticks: &[],
    };
    border.draw(frame, outer, theme);
}
