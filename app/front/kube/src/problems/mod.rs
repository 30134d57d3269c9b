//! The Kubernetes pane as the session sees it: the resource tables, with the Problems tab after theirs.
//!
//! The two are separate kit panes that draw the same tab bar, and only one is shown at a time.

pub(crate) mod evidence;
mod incidents;
mod record;
pub(crate) mod rows;
mod view;

use std::{sync::Arc, time::Instant};

use qd_core::{Record, Timestamp};
use qd_frame::Frame;
use qd_kit::{ActionSpec, Canvas, ResourcePane, View};
use qd_mux::{Action, Mode, PaneSpec};
use qd_pane::{
    Cursor, Focus, OpenContext, Pane, PaneEvent, PaneKind, Refused,
    capability::{Controls, Lifecycle, Monitor, Recordable, RowList},
    incident::Incident,
    option,
};
use qd_tty::{InputEvent, KeyKind, MouseButton, MouseKind, Rect, Size};
use qd_ui::{ResolvedTheme, Role};

use crate::pane::{self, KubePane, KubeView};
use view::{Destination, ProblemsView};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded(pane::KIND.name, pane::KIND.description, open);
    kind.facts = Some(qd_facts::KUBE_STREAM);
    kind.templates = pane::KIND.templates;
    kind.options = pane::KIND.options;
    kind
};

const SHOW_PROBLEMS: &str = "switch between objects and problems";
/// The kit draws no tab bar in a lower pane.
const MIN_TAB_BAR_HEIGHT: u16 = 5;

struct ClusterPane {
    resources: KubePane,
    problems: ResourcePane<ProblemsView>,
    shows_problems: bool,
    /// Whether the session has yet to learn that the other pane is shown.
    has_switched: bool,
    /// The row key of the object that Enter went to. While it is selected, Esc returns to the problems.
    visited: Option<String>,
    /// The place of the Problems tab in the resource pane's tab bar, relative to the pane.
    tab_area: Rect,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let shows_problems = option(spec, "view").is_some_and(|name| name.eq_ignore_ascii_case(ProblemsView::NAME));
    let reports_incidents = qd_pane::incident::are_reported(spec)?;
    let (mut resources_spec, mut problems_spec) = (spec.clone(), PaneSpec::default());
    if shows_problems {
        for key in ["view", "filter"] {
            problems_spec.args.extend(resources_spec.args.remove_entry(key));
        }
    }
    problems_spec
        .args
        .insert("view".to_owned(), ProblemsView::NAME.to_owned());
    let resources = pane::open_resources(context, &resources_spec)?;
    let mut problems = context.pane(ProblemsView::new(context, resources.view.tabs()), &problems_spec)?;
    problems.cx.detail.is_wrapped = true;
    problems.view.connect(resources.view.connection());
    if reports_incidents {
        problems.view.watch_incidents(view::MIN_PAUSE);
    }
    Ok(Box::new(ClusterPane {
        resources,
        problems,
        shows_problems,
        has_switched: false,
        visited: None,
        tab_area: Rect::default(),
    }))
}

impl ClusterPane {
    fn shown(&self) -> &dyn Pane {
        if self.shows_problems {
            &self.problems
        } else {
            &self.resources
        }
    }

    fn shown_mut(&mut self) -> &mut dyn Pane {
        if self.shows_problems {
            &mut self.problems
        } else {
            &mut self.resources
        }
    }

    fn tab_number(&self) -> String {
        (self.problems.view.own_tab() + 1).to_string()
    }

    fn show_problems(&mut self) {
        (self.shows_problems, self.has_switched, self.visited) = (true, true, None);
        self.problems.view.connect(self.resources.view.connection());
        self.problems.refresh();
    }

    /// Checks the cluster for incidents if that is due. It waits while the tables cannot be loaded, so that a login that
    /// has expired does not run its credential plugin again and again.
    fn check_in_background(&mut self) {
        if !self.problems.view.is_background_check_due() {
            return;
        }
        self.resources.update();
        if self.resources.view.is_connected() {
            self.problems.view.connect(self.resources.view.connection());
            self.problems.view.start_check();
        }
    }

    /// Returns whether `event`, sent to the resource pane, asks for the Problems tab.
    fn leads_to_problems(&self, event: &InputEvent) -> bool {
        let (resources, cx) = (&self.resources, &self.resources.cx);
        match event {
            _ if cx.has_dialog() => false,
            InputEvent::Mouse(mouse) => {
                mouse.kind == MouseKind::Press(MouseButton::Left) && self.tab_area.contains(mouse.col, mouse.row)
            }
            InputEvent::Key(key) if key.kind != KeyKind::Release => match &*key.chord().to_string() {
                chord if chord == self.tab_number() => true,
                _ if KubeView::has_keys(resources) => false,
                "Tab" => true,
                "Esc" => {
                    let is_selected = |key: &String| cx.selected_row().is_some_and(|row| row.key == *key);
                    self.visited.as_ref().is_some_and(is_selected) && resources.filter().is_none_or(|it| it.is_empty())
                }
                _ => false,
            },
            _ => false,
        }
    }

    /// Switches to the resource pane if the Problems tab has asked for an object or another tab.
    fn follow_requests(&mut self) {
        let (tab, own_tab) = (self.problems.cx.main_tab(), self.problems.view.own_tab());
        if let Some(Destination { object, is_restart }) = self.problems.view.destination.take() {
            match KubeView::go_to_object(&mut self.resources, &object.kind, &object.namespace, &object.name) {
                Ok(()) => self.visited = Some(format!("{}/{}", object.namespace, object.name)),
                Err(error) => return self.problems.cx.error(error),
            }
            self.resources.view.request_restart(is_restart.then_some(object));
        } else if tab == own_tab {
            return;
        } else {
            self.problems.cx.show_tab(own_tab);
            self.resources.cx.show_tab(tab);
            self.resources.refresh();
        }
        (self.shows_problems, self.has_switched) = (false, true);
    }

    /// Appends the Problems tab to the resource pane's tab bar, if it fits.
    fn draw_tab(&mut self, canvas: &mut Canvas<'_>, area: Rect) {
        let label = format!(" {} {} ", self.tab_number(), ProblemsView::NAME);
        let start: usize = self.resources.view.tabs().iter().map(|tab| tab.name().len() + 4).sum();
        self.tab_area = Rect::default();
        let has_tab_bar = area.h >= MIN_TAB_BAR_HEIGHT && !self.resources.cx.is_compact();
        if has_tab_bar && start + label.len() <= usize::from(area.w) {
            self.tab_area = Rect::new(start as u16, 0, label.len() as u16, 1);
            canvas.text(
                Rect::new(area.x + self.tab_area.x, area.y, self.tab_area.w, 1),
                &label,
                Role::TextDim,
            );
        }
    }
}

impl Pane for ClusterPane {
    fn kind(&self) -> &str {
        KIND.name
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor {
        if self.shows_problems {
            // Its changes of context, deletions and drains continue.
            self.resources.update();
            self.problems.view.connect(self.resources.view.connection());
            self.problems.view.set_width(area.w);
            return self.problems.draw(frame, area, theme, focus);
        }
        let cursor = self.resources.draw(frame, area, theme, focus);
        self.draw_tab(&mut Canvas { frame, theme }, area);
        cursor
    }

    fn resize(&mut self, size: Size) {
        Pane::resize(&mut self.resources, size);
    }

    fn input(&mut self, event: &InputEvent) -> bool {
        if matches!(event, InputEvent::Key(key) if key.kind != KeyKind::Release) {
            // The user has gone on to something else.
            self.resources.view.request_restart(None);
        }
        if !self.shows_problems && self.leads_to_problems(event) {
            self.show_problems();
            return true;
        }
        let is_used = self.shown_mut().input(event);
        self.follow_requests();
        is_used
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        self.shown_mut().act(action)
    }

    fn status(&self) -> String {
        self.shown().status()
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        self.problems.view.poll_check();
        self.check_in_background();
        match self.resources.view.restarts.take_message() {
            Some(message) if self.shows_problems => message.show(&mut self.problems.cx),
            Some(message) => message.show(&mut self.resources.cx),
            None => {}
        }
        let (mut events, mut hidden) = (self.resources.events(), self.problems.events());
        if self.shows_problems {
            std::mem::swap(&mut events, &mut hidden);
        }
        events.extend(hidden.into_iter().filter(|event| !matches!(event, PaneEvent::Title(_))));
        if std::mem::take(&mut self.has_switched) {
            let title = if self.shows_problems {
                self.problems.view.title(&self.problems.cx)
            } else {
                self.resources.view.title(&self.resources.cx)
            };
            events.push(PaneEvent::Title(qd_os::text::escape_line(&title)));
        }
        events
    }

    fn restart(&mut self) -> Result<(), Refused> {
        self.resources.restart()
    }

    fn is_dead(&self) -> bool {
        false
    }

    fn screen_text(&self) -> String {
        self.shown().screen_text()
    }

    fn full_text(&self) -> String {
        self.shown().full_text()
    }

    fn home(&self) -> Mode {
        self.shown().home()
    }

    fn due(&self) -> Option<Instant> {
        self.shown().due()
    }

    fn controls(&self) -> &dyn Controls {
        self
    }

    fn controls_mut(&mut self) -> &mut dyn Controls {
        self
    }

    fn row_list(&self) -> &dyn RowList {
        self
    }

    fn row_list_mut(&mut self) -> &mut dyn RowList {
        self
    }

    fn recordable(&self) -> &dyn Recordable {
        self.resources.recordable()
    }

    fn monitor(&self) -> &dyn Monitor {
        self
    }

    fn lifecycle(&self) -> &dyn Lifecycle {
        self.resources.lifecycle()
    }

    fn lifecycle_mut(&mut self) -> &mut dyn Lifecycle {
        self.resources.lifecycle_mut()
    }
}

impl Controls for ClusterPane {
    fn actions(&self) -> Vec<ActionSpec<()>> {
        let mut all = self.shown().controls().actions();
        all.extend((!self.shows_problems).then(|| ActionSpec::new("Tab", SHOW_PROBLEMS, ())));
        all
    }

    fn unclassified_actions(&self) -> Vec<String> {
        [
            self.resources.unclassified_actions(),
            self.problems.unclassified_actions(),
        ]
        .concat()
    }

    fn run_action(&mut self, label: &str) -> bool {
        if label == SHOW_PROBLEMS {
            self.show_problems();
            return true;
        }
        let is_known = self.shown_mut().controls_mut().run_action(label);
        self.follow_requests();
        is_known
    }

    fn prompts(&self) -> bool {
        self.shown().controls().prompts()
    }

    fn hints(&self) -> Vec<(String, String)> {
        let mut hints = self.shown().controls().hints();
        if !self.shows_problems && !KubeView::has_keys(&self.resources) {
            hints.insert(hints.len().min(2), ("Tab".to_owned(), "problems".to_owned()));
        }
        hints
    }
}

impl RowList for ClusterPane {
    fn reveal(&mut self, record: &Record) -> Result<(), Refused> {
        let field = |name| record.get(name).map(|value| value.to_string());
        let (Some(rule), Some(subject)) = (field("rule"), field("subject")) else {
            return self.resources.reveal(record);
        };
        self.show_problems();
        if let Some(key) = self
            .problems
            .view
            .finding_key(field("incident").as_deref(), &rule, &subject)
        {
            self.problems.apply_filter("")?;
            self.problems.cx.select(key);
            self.problems.refresh();
        }
        Ok(())
    }

    fn selected_time(&self) -> Option<Timestamp> {
        self.shown().row_list().selected_time()
    }

    fn current_filter(&self) -> Option<String> {
        self.shown().row_list().current_filter()
    }

    fn apply_filter(&mut self, text: &str) -> Result<(), Refused> {
        self.shown_mut().row_list_mut().apply_filter(text)
    }
}

impl Monitor for ClusterPane {
    fn incidents(&self) -> Option<Arc<[Incident]>> {
        self.problems.view.incidents()
    }
}
