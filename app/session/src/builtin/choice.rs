//! The list that a pane with `choose #true` shows before it starts.

use std::{
    collections::HashSet,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Wake, filter::FieldType};
use qd_kit::{
    ActionSpec, Column, DialogHooks, Form, Line, OverviewHooks, ResourcePane, Row, Tab, TimeCursor, View, ViewHooks,
    guard::Access, line,
};
use qd_os::{blocking::BlockingCall, text::escape_line};
use qd_pane::{
    Fronts, Pane, SessionHooks,
    choice::{Chooser, Launch, Target, TargetFinder},
};
use qd_tty::Size;
use qd_ui::Role;

const COLUMNS: &[Column] = &[
    Column::new("name", 19, FieldType::Text, "the program or the purpose").up_to(24),
    Column::new("location", 24, FieldType::Text, "the address, image or directory").keep_end(),
    Column::new("action", 32, FieldType::Text, "what Enter does").up_to(36),
];
const TABS: &[Tab] = &[Tab::table("Targets", COLUMNS).table_first()];
/// The longest time for which the first scan keeps the rows back, so that none slips under the selection.
const FIRST_SCAN_WAIT: Duration = Duration::from_secs(3);

type Context = qd_kit::Context<ChoiceView>;

/// Creates the list of what the fronts find for a kind of pane.
pub(crate) fn plain_list(
    fronts: Fronts,
    chooser: Chooser,
    shell_dir: Option<PathBuf>,
    time: TimeCursor,
    wake: Wake,
) -> Box<dyn Pane> {
    let finders = fronts.extensions::<TargetFinder>();
    let view = ChoiceView {
        finders: finders.filter(|finder| finder.kind == chooser.kind().name).collect(),
        hidden_until: chooser.is_sample().then(|| Instant::now() + FIRST_SCAN_WAIT),
        chooser,
        shell_dir,
        discovery: Discovery::Due,
        has_root_view: qd_root::is_active(),
        found: Vec::new(),
        is_enter_pending: false,
        wake: Arc::clone(&wake),
    };
    let mut pane = ResourcePane::new(view, time, wake);
    pane.refresh();
    Box::new(pane)
}

enum Discovery {
    Due,
    Running(BlockingCall<Vec<Target>>),
    Finished,
}

#[derive(Clone)]
enum Action {
    Choose,
    Rescan,
    Submit,
}

struct ChoiceView {
    chooser: Chooser,
    finders: Vec<&'static TargetFinder>,
    shell_dir: Option<PathBuf>,
    discovery: Discovery,
    /// Whether the root view was on at the last scan.
    has_root_view: bool,
    hidden_until: Option<Instant>,
    found: Vec<Target>,
    /// Whether Enter came during the first scan. It then opens the only target, and nothing if there are none or more.
    is_enter_pending: bool,
    wake: Wake,
}

impl ChoiceView {
    /// Returns the row that needs no choice: the only one that was found, in a list whose own settings are a sample.
    fn only_target(&self) -> Option<&Target> {
        self.found
            .first()
            .filter(|_| self.found.len() == 1 && self.chooser.is_sample())
    }

    /// Shows the rows that the first scan has kept back.
    fn reveal_rows(&mut self, cx: &mut Context) {
        self.hidden_until = None;
        cx.select(row_key(self.found.first().unwrap_or(&self.chooser.configured())));
        let is_opened = |target: &&Target| self.is_enter_pending && !may_send_password(target);
        if let Some(target) = self.only_target().filter(is_opened) {
            if let Err(error) = self.chooser.launch(target.launch.clone(), Action::Submit, cx) {
                cx.error(error);
            }
            (self.wake)();
        }
    }
}

/// Returns whether a row logs in with the user's stored passwords. The user must then have seen it, because any process
/// can take a database's name.
fn may_send_password(target: &Target) -> bool {
    matches!(&target.launch, Launch::Pane(spec) if spec.kind == "db")
}

/// Returns the key that the selection follows.
fn row_key(target: &Target) -> String {
    format!("{} {}", target.name, target.location)
}

impl View for ChoiceView {
    type Item = Target;
    type Action = Action;
    const KIND: &'static str = "choice";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.overview().dialog();

    fn title(&self, _: &Context) -> String {
        let kind = self.chooser.kind();
        match self.only_target() {
            Some(target) => format!("{} \u{25b8} found {}", kind.name, target.name),
            None => format!("{} \u{25b8} choose {}", kind.name, kind.choice.subject),
        }
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let choose = ActionSpec::new("Enter", "use the selected row", Action::Choose).hint("open");
        vec![
            choose.require(
                cx.selected().is_some() || self.hidden_until.is_some(),
                "no row is selected",
            ),
            ActionSpec::new("r", "scan this machine again", Action::Rescan).hint("rescan"),
        ]
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Choose | Action::Rescan | Action::Submit => Access::Read,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::Choose if self.hidden_until.is_some() => {
                self.is_enter_pending = true;
                Ok(())
            }
            Action::Choose => {
                let launch = cx.selected().ok_or("no row is selected")?.launch.clone();
                self.chooser.launch(launch, Action::Submit, cx)
            }
            Action::Rescan => self.restart(cx),
            Action::Submit => Ok(()),
        }
    }

    fn restart(&mut self, _: &mut Context) -> Result<(), String> {
        if matches!(self.discovery, Discovery::Finished) {
            self.discovery = Discovery::Due;
        }
        Ok(())
    }

    fn update(&mut self, cx: &mut Context) {
        if matches!(self.discovery, Discovery::Finished) && self.has_root_view != qd_root::is_active() {
            self.discovery = Discovery::Due;
        }
        match &self.discovery {
            Discovery::Due => {
                self.has_root_view = qd_root::is_active();
                let (finders, shell_dir, wake) = (self.finders.clone(), self.shell_dir.clone(), Arc::clone(&self.wake));
                let find = move || finders.iter().flat_map(|it| (it.find)(shell_dir.clone())).collect();
                self.discovery = match BlockingCall::start(find, move |_| wake()) {
                    Ok(call) => Discovery::Running(call),
                    Err(error) => {
                        cx.error(format!("cannot scan this machine: {error}"));
                        Discovery::Finished
                    }
                };
            }
            Discovery::Running(call) => {
                if let Some(mut found) = call.try_take() {
                    let mut locations = HashSet::from([self.chooser.configured().location]);
                    found.retain(|target| locations.insert(target.location.clone()));
                    (self.found, self.discovery) = (found, Discovery::Finished);
                }
            }
            Discovery::Finished => {}
        }
        if let Some(deadline) = self.hidden_until {
            let rest = deadline.saturating_duration_since(Instant::now());
            if rest.is_zero() || matches!(self.discovery, Discovery::Finished) {
                self.reveal_rows(cx);
            } else {
                cx.redraw_in(rest);
            }
        }
    }

    fn empty_text(&self, _: usize) -> String {
        String::new()
    }

    fn rows(&self, _: usize) -> Vec<Row<Target>> {
        if self.hidden_until.is_some() {
            return Vec::new();
        }
        let row = |target: &Target, section, role| {
            Row::new(row_key(target), target.clone())
                .section(section)
                .text(escape_line(&target.name))
                .accent(role)
                .text(escape_line(&target.location))
                .text(target.effect)
                .accent(Role::TextDim)
        };
        let own_row = |target: &Target, role| row(target, self.chooser.section(target), role);
        let found = self.found.iter();
        let mut rows = Vec::from_iter(found.map(|target| row(target, "Found on this machine", Role::TextInfo)));
        rows.extend(self.chooser.forms().iter().map(|form| own_row(form, Role::Text)));
        let position = if self.chooser.is_sample() { rows.len() } else { 0 };
        rows.insert(position, own_row(&self.chooser.configured(), Role::Text));
        rows
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        let text = match self.discovery {
            Discovery::Due | Discovery::Running(_) => "Scanning this machine\u{2026}",
            Discovery::Finished if self.finders.is_empty() => "",
            // The layout's own target is not among those found, although it may be on this machine.
            Discovery::Finished if self.found.is_empty() && self.chooser.is_sample() => {
                self.chooser.kind().choice.none_found
            }
            Discovery::Finished => "Nothing on this machine is contacted until you open it.",
        };
        Some(line(text, Role::TextDim))
    }
}

impl OverviewHooks for ChoiceView {
    fn overview(&self, size: Size, cx: &Context) -> Vec<Line> {
        let Some(target) = cx.selected() else {
            return Vec::new();
        };
        let mut lines = vec![Line::new()];
        lines.extend(self.chooser.explain(target, size.cols));
        lines.push(Line::new());
        let notes = self.chooser.kind().choice.notes;
        lines.extend(notes.iter().map(|note| line(*note, Role::TextDim)));
        lines
    }
}

impl DialogHooks for ChoiceView {
    fn submit_form(&mut self, _: &Action, form: &Form, cx: &mut Context) -> Result<(), String> {
        self.chooser.submit_form(form, cx)
    }
}

impl SessionHooks for ChoiceView {}
