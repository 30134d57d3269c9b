//! The "search everything" picker.

use std::{path::PathBuf, sync::Arc, time::Instant};

use qd_core::{Supervisor, Wake};
use qd_frame::Frame;
use qd_kit::{ActionSpec, ResourcePane, TimeCursor};
use qd_mux::{Action, Mode, PaneSpec};
use qd_search_live::{Source, engine::Config};
use qd_tty::{InputEvent, Key, KeyKind, Rect, Size};
use qd_ui::ResolvedTheme;

use super::SearchView;
use crate::{Cursor, Focus, Pane, PaneEvent, Refused, kind::state_dir};

/// A search over any sources, which closes after a match is opened.
pub struct SearchPane(ResourcePane<SearchView>);

impl SearchPane {
    /// Starts a search over these sources. Relative names start at `root`.
    pub(crate) fn everything(
        supervisor: &Supervisor,
        wake: Wake,
        time: TimeCursor,
        sources: Vec<Arc<dyn Source>>,
        root: PathBuf,
    ) -> Result<Self, Refused> {
        let config = Config {
            sources,
            state: state_dir(&PaneSpec::default(), "search"),
        };
        let mut view = SearchView::start(supervisor, Arc::clone(&wake), config, root)?;
        (view.is_picker, view.opens_preview) = (true, true);
        Ok(Self(ResourcePane::new(view, time, wake)))
    }

    /// Returns whether the user has finished with the picker.
    #[must_use]
    pub const fn wants_to_leave(&self) -> bool {
        self.0.view.wants_to_close
    }
}

macro_rules! forward {
    ($(fn $name:ident(&self) -> $output:ty;)*) => {
        $(fn $name(&self) -> $output { Pane::$name(&self.0) })*
    };
    ($(fn $name:ident(&mut self $(, $arg:ident: $input:ty)*) $(-> $output:ty)?;)*) => {
        $(fn $name(&mut self $(, $arg: $input)*) $(-> $output)? { Pane::$name(&mut self.0 $(, $arg)*) })*
    };
}

impl Pane for SearchPane {
    fn input(&mut self, event: &InputEvent) -> bool {
        let is_used = self.0.input(event);
        let is_esc = matches!(event, InputEvent::Key(key) if key.key == Key::Esc && key.kind != KeyKind::Release);
        self.0.view.wants_to_close |= is_esc && !is_used;
        is_used || is_esc
    }

    forward! {
        fn kind(&self) -> &str;
        fn actions(&self) -> Vec<ActionSpec<()>>;
        fn status(&self) -> String;
        fn is_dead(&self) -> bool;
        fn screen_text(&self) -> String;
        fn home(&self) -> Mode;
        fn prompts(&self) -> bool;
        fn hints(&self) -> Vec<(String, String)>;
        fn due(&self) -> Option<Instant>;
    }

    forward! {
        fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor;
        fn resize(&mut self, size: Size);
        fn act(&mut self, action: &Action) -> Result<(), Refused>;
        fn run_action(&mut self, label: &str) -> bool;
        fn events(&mut self) -> Vec<PaneEvent>;
        fn restart(&mut self) -> Result<(), Refused>;
    }
}
