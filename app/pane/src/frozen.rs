//! Copy mode for panes that have no terminal: their text stands still on an emulator's screen until the mode ends.

use qd_frame::Frame;
use qd_mux::Action;
use qd_terminal::{Scheme, ScrollbackLimits, Vt};
use qd_tty::{InputEvent, KeyEvent, Rect, Size};
use qd_ui::{ResolvedTheme, pane_frame::Scroll};

use crate::{
    Cursor, Focus, Pane, PaneEvent, Refused, Screen, SearchDirection, TerminalOptions,
    capability::Scrollback,
    screen::{self, ProgramState, ScreenView},
};

/// A copy of a pane's text, which is shown in its place.
pub struct FrozenScreen {
    vt: Vt,
    view: ScreenView,
}

impl FrozenScreen {
    /// Creates a screen with the cursor at the start of the last row. Control characters are escaped.
    pub fn new(text: &str, size: Size, options: TerminalOptions) -> Self {
        let mut vt = Vt::new(
            Size::new(size.cols.max(2), size.rows.max(1)),
            ScrollbackLimits::default(),
        );
        let lines = text
            .trim_end()
            .lines()
            .map(|line| qd_os::text::escape_line(line.trim_end()));
        vt.feed((Vec::from_iter(lines).join("\r\n") + "\r").as_bytes());
        Self {
            vt,
            view: ScreenView::new(options),
        }
    }
}

impl Pane for FrozenScreen {
    fn kind(&self) -> &str {
        "frozen"
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor {
        self.resize(area.size());
        self.view
            .draw(&self.vt, frame, area, theme, focus, ProgramState::Exited)
    }

    fn resize(&mut self, size: Size) {
        if size != self.vt.size() && size.cols > 1 && size.rows > 0 {
            self.vt.resize(size);
        }
    }

    fn input(&mut self, event: &InputEvent) -> bool {
        matches!(event, InputEvent::Mouse(mouse) if self.view.mouse(&mut self.vt, mouse))
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        self.view.act(&mut self.vt, action)
    }

    fn status(&self) -> String {
        self.view.status().unwrap_or_default()
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        self.view.events()
    }

    fn restart(&mut self) -> Result<(), Refused> {
        Err("a copy of a screen has nothing to restart".into())
    }

    fn is_dead(&self) -> bool {
        false
    }

    fn screen_text(&self) -> String {
        screen::screen_text(&self.vt)
    }

    fn screen(&mut self) -> Option<&mut dyn Screen> {
        Some(self)
    }

    fn scrollback(&self) -> &dyn Scrollback {
        self
    }
}

impl Scrollback for FrozenScreen {
    fn has_selection(&self) -> bool {
        self.view.selection_range(&self.vt).is_some()
    }

    fn scroll(&self) -> Option<Scroll> {
        screen::scroll(&self.vt)
    }
}

impl Screen for FrozenScreen {
    fn in_copy_mode(&self) -> bool {
        self.view.in_copy_mode()
    }

    fn enter_copy(&mut self) {
        self.view.enter_copy(&self.vt);
    }

    fn leave_copy(&mut self) {
        self.view.leave_copy(&mut self.vt);
    }

    fn search(&mut self, text: &str, back: SearchDirection) -> Result<(), Refused> {
        self.view.search(&mut self.vt, text, back)
    }

    fn copy_key(&mut self, key: &KeyEvent, bound: bool) -> Result<bool, Refused> {
        self.view.copy_key(&mut self.vt, key, bound)
    }

    fn paste_needs_confirmation(&self, _: &[u8]) -> bool {
        false
    }

    fn answer_clipboard(&mut self, _: &[u8]) {}

    fn set_scheme(&mut self, _: Scheme) {}

    fn set_options(&mut self, options: TerminalOptions) {
        self.view.options = options;
    }
}
