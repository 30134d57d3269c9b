//! The console as the session uses it: scripted input, copy mode, search and upgrades.

use qd_kit::{ResourcePane, Scroll};
use qd_mux::Action;
use qd_pane::{
    RecordingHooks, Refused, Screen, ScreenHooks, SearchDirection, SearchHooks, SessionHooks, SessionLinks,
    TerminalOptions, capability::Lifecycle, screen,
};
use qd_terminal::Scheme;
use qd_tty::{KeyEvent, Size};

use super::{Context, VmView, is_console_focused};

fn no_console() -> Refused {
    Refused("the machine has not been created yet".to_owned())
}

impl SessionHooks for VmView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.search().recording().screen().lifecycle();

    fn resize(&mut self, size: Size) {
        self.size = size;
    }

    fn act(&mut self, action: &Action, cx: &mut Context) -> Option<Result<(), Refused>> {
        if matches!(action, Action::PaneMenu) {
            cx.open_menu();
            return Some(Ok(()));
        }
        if !is_console_focused(cx) && Scroll::from_action(action).is_some() {
            return None;
        }
        let console = self.console_mut().ok_or_else(no_console);
        Some(console.and_then(|console| console.act(action)))
    }

    fn poll_events(&mut self, cx: &mut Context) {
        self.poll(cx);
        let events = self.console_mut().map(|console| console.take_events());
        for event in events.unwrap_or_default() {
            cx.emit(event);
        }
    }

    /// A panel's filter is temporary, so it is not the pane's.
    fn current_filter(_: &ResourcePane<Self>) -> Option<String> {
        None
    }

    fn text(&self, with_scrollback: bool, cx: &Context) -> Option<String> {
        let console = self.console().filter(|_| with_scrollback && is_console_focused(cx))?;
        Some(screen::full_text(&console.vt))
    }
}

impl SearchHooks for VmView {
    fn go_to(&mut self, _: Option<u32>, line: u64, _: &mut Context) -> Result<(), Refused> {
        self.returns_to_console = true;
        if let Some(console) = self.console_mut() {
            console.view.visit(&mut console.vt, line);
        }
        Ok(())
    }

    fn source(&mut self, id: qd_mux::PaneId, title: &str) -> Option<std::sync::Arc<dyn qd_search_source::Source>> {
        Some(screen::search_source(&mut self.console_mut()?.vt, id, title))
    }
}

impl RecordingHooks for VmView {
    fn secret_texts(&self, _: &Context) -> Vec<String> {
        let parts = self
            .consoles
            .values()
            .flat_map(|console| console.wrapped_secrets.parts());
        parts.cloned().collect()
    }
}

impl ScreenHooks for VmView {
    fn screen(&mut self, cx: &mut Context) -> Option<&mut dyn Screen> {
        self.is_console_focused = is_console_focused(cx);
        Some(self)
    }

    fn has_selection(&self) -> bool {
        self.console()
            .is_some_and(|console| console.view.selection_range(&console.vt).is_some())
    }

    fn scroll(&self, cx: &Context) -> Option<qd_ui::pane_frame::Scroll> {
        screen::scroll(&self.console().filter(|_| is_console_focused(cx))?.vt)
    }

    fn is_scrolled(&self) -> bool {
        self.console().is_some_and(|console| console.vt.scroll_offset() > 0)
    }
}

impl Lifecycle for VmView {
    fn running_work(&self) -> Option<String> {
        let alive = self.consoles.keys().filter(|id| self.state(id).is_alive());
        let names = Vec::from_iter(alive.map(|id| format!("VM {id}")));
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn upgrade_blocker(&self) -> Option<String> {
        if let Some(id) = self.preparing() {
            return Some(format!("VM {id}: its disk is being copied"));
        }
        self.consoles
            .iter()
            .find_map(|(id, console)| Some(format!("VM {id}: {}", qd_vm_host::carry::blocker(&console.instance)?)))
    }

    fn suspend(&mut self, scope: &str) -> Vec<String> {
        self.suspend_machines(scope)
    }

    fn upgrade_losses(&self) -> &[String] {
        &self.upgrade_losses
    }
}

impl Screen for VmView {
    fn in_copy_mode(&self) -> bool {
        self.console().is_some_and(|console| console.view.in_copy_mode())
    }

    fn enter_copy(&mut self) {
        self.returns_to_console = true;
        if let Some(console) = self.console_mut() {
            console.view.enter_copy(&console.vt);
        }
    }

    fn leave_copy(&mut self) {
        if let Some(console) = self.console_mut() {
            console.view.leave_copy(&mut console.vt);
        }
    }

    fn search(&mut self, text: &str, direction: SearchDirection) -> Result<(), Refused> {
        self.returns_to_console = true;
        let console = self.console_mut().ok_or_else(no_console)?;
        console.view.search(&mut console.vt, text, direction)
    }

    fn copy_key(&mut self, key: &KeyEvent, bound: bool) -> Result<bool, Refused> {
        self.console_mut()
            .map_or(Ok(false), |console| console.view.copy_key(&mut console.vt, key, bound))
    }

    fn paste_needs_confirmation(&self, text: &[u8]) -> bool {
        let console = self.console().filter(|_| self.is_console_focused && self.is_alive());
        console.is_some_and(|console| screen::paste_is_risky(&console.vt, text))
    }

    fn answer_clipboard(&mut self, data: &[u8]) {
        if let Some(console) = self.console_mut() {
            console.vt.answer_clipboard(data);
            console.send_replies();
        }
    }

    fn set_scheme(&mut self, scheme: Scheme) {
        self.scheme = Some(scheme);
        for console in self.consoles.values_mut() {
            console.vt.set_palette(screen::palette(scheme));
            console.send_replies();
        }
    }

    fn set_options(&mut self, options: TerminalOptions) {
        self.options = options;
        self.consoles
            .values_mut()
            .for_each(|console| console.view.options = options);
    }
}
