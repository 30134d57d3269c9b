//! The "search everything" picker.

use std::{path::PathBuf, sync::Arc, time::Instant};

use qd_core::{Supervisor, Wake};
use qd_frame::Frame;
use qd_kit::{ActionSpec, ResourcePane};
use qd_mux::{Action, Mode, PaneSpec};
use qd_pane::{Cursor, Focus, Pane, PaneEvent, Refused, TimeCursor, capability::Controls, state_dir};
use qd_search_live::{
    Source,
    engine::{Config, State},
};
use qd_tty::{InputEvent, Key, KeyKind, Rect, Size};
use qd_ui::ResolvedTheme;

use super::{Context, SearchView};

/// A search over any sources, which closes after a match is opened.
pub struct SearchPane(ResourcePane<SearchView>);

impl SearchPane {
    /// Starts a search over these sources. Relative names start at `root`.
    pub fn everything(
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
}

impl SearchView {
    /// Returns whether the typed query may still find its first match. The list is then empty, or an earlier query's.
    pub(super) fn awaits_first_match(&self) -> bool {
        let snapshot = self.snapshot();
        let is_in_flight = self.is_query_unsent || self.reply.is_some();
        let is_outdated = snapshot.query != self.query && snapshot.error.is_none();
        let is_unsynced = snapshot.number != self.list.search_number;
        let is_empty =
            self.list.selected.is_none() && (snapshot.state == State::Running || snapshot.results.first().is_some());
        let is_users_choice = self.list.has_moved || !self.list.marked.is_empty();
        !self.query.text.is_empty() && !is_users_choice && (is_in_flight || is_outdated || is_unsynced || is_empty)
    }

    /// Carries out an Enter that came before the results, once they are there.
    pub(super) fn open_awaited_match(&mut self, cx: &mut Context) {
        if self.opens_first_match && !self.awaits_first_match() {
            self.opens_first_match = false;
            // After an invalid query, the list is still an earlier one's.
            if self.snapshot().query == self.query {
                self.open_matches(cx).unwrap_or_else(|error| cx.error(error));
            }
        }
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

    fn controls(&self) -> &dyn Controls {
        self
    }

    fn controls_mut(&mut self) -> &mut dyn Controls {
        self
    }

    forward! {
        fn kind(&self) -> &str;
        fn status(&self) -> String;
        fn is_dead(&self) -> bool;
        fn screen_text(&self) -> String;
        fn home(&self) -> Mode;
        fn due(&self) -> Option<Instant>;
    }

    forward! {
        fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor;
        fn resize(&mut self, size: Size);
        fn act(&mut self, action: &Action) -> Result<(), Refused>;
        fn events(&mut self) -> Vec<PaneEvent>;
        fn restart(&mut self) -> Result<(), Refused>;
    }
}

impl Controls for SearchPane {
    fn actions(&self) -> Vec<ActionSpec<()>> {
        self.0.actions()
    }

    fn unclassified_actions(&self) -> Vec<String> {
        self.0.unclassified_actions()
    }

    fn run_action(&mut self, label: &str) -> bool {
        self.0.run_action(label)
    }

    fn hints(&self) -> Vec<(String, String)> {
        self.0.hints()
    }

    fn prompts(&self) -> bool {
        self.0.prompts()
    }

    fn wants_to_close(&self) -> bool {
        self.0.view.wants_to_close
    }
}
