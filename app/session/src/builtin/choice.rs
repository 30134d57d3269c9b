//! The list that a pane with `choose #true` shows before it starts.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, mpsc},
};

use qd_core::{Wake, filter::FieldType};
use qd_kit::{ActionSpec, Column, Form, Line, ResourcePane, Row, Tab, TimeCursor, View, line};
use qd_mux::{Arrange, FocusPolicy, OpenRequest, PanePosition, PaneSpec};
use qd_os::{blocking::BlockingCall, text::escape_line};
use qd_pane::{
    Fronts, Pane, PaneEvent, PaneKind, SessionHooks,
    choice::{Launch, SAMPLE, Target, TargetFinder},
    option,
};
use qd_tty::Size;
use qd_ui::Role;

const COLUMNS: &[Column] = &[
    Column::new("name", 19, FieldType::Text, "the program or the purpose").up_to(24),
    Column::new("location", 24, FieldType::Text, "the address, image or directory")
        .up_to(60)
        .keep_end(),
    Column::new("action", 32, FieldType::Text, "what Enter does").up_to(36),
];
const TABS: &[Tab] = &[Tab::table("Targets", COLUMNS)];

type Context = qd_kit::Context<ChoiceView>;

/// A list of the things that a pane can be used on. It connects to none of them.
#[non_exhaustive]
pub struct ChoicePane {
    /// The pane that draws the list.
    pub pane: Box<dyn Pane>,
    /// Receives the spec to start. For the layout's own settings it equals the original.
    pub chosen: mpsc::Receiver<PaneSpec>,
}

impl ChoicePane {
    /// Creates the choice for `spec`, whose directory resolves to `cwd`. Discovery starts at the first draw.
    #[must_use]
    pub fn new(
        fronts: Fronts,
        kind: &PaneKind,
        spec: PaneSpec,
        cwd: PathBuf,
        shell_dir: Option<PathBuf>,
        time: TimeCursor,
        wake: Wake,
    ) -> Self {
        let (sender, chosen) = mpsc::channel();
        let view = ChoiceView {
            kind: *kind,
            finder: fronts
                .extensions::<TargetFinder>()
                .find(|finder| finder.kind == kind.name),
            spec,
            cwd,
            shell_dir,
            discovery: Discovery::Due,
            found: Vec::new(),
            sender,
            wake: Arc::clone(&wake),
        };
        let mut pane = ResourcePane::new(view, time, wake);
        pane.refresh();
        Self {
            pane: Box::new(pane),
            chosen,
        }
    }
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
    kind: PaneKind,
    finder: Option<&'static TargetFinder>,
    spec: PaneSpec,
    cwd: PathBuf,
    shell_dir: Option<PathBuf>,
    discovery: Discovery,
    found: Vec<Target>,
    sender: mpsc::Sender<PaneSpec>,
    wake: Wake,
}

/// Opens a pane over the choice, which returns when that pane closes.
fn cover(spec: PaneSpec, cx: &mut Context) {
    let request = OpenRequest {
        spec,
        spot: PanePosition::InPlace { close_replaced: false },
        follow: FocusPolicy::Yes,
        until: None,
    };
    cx.emit(PaneEvent::Do(Box::new(qd_mux::Action::Arrange(Arrange::Open(request)))));
}

impl ChoiceView {
    fn send(&self, spec: PaneSpec) -> Result<(), String> {
        let sent = self.sender.send(spec);
        sent.map_err(|_| "cannot start the pane: it is closing".to_owned())
    }

    fn start_with(&self, mut args: BTreeMap<String, String>, cx: &mut Context) -> Result<(), String> {
        let record = self.spec.args.get(PaneSpec::RECORD);
        args.extend(record.map(|value| (PaneSpec::RECORD.to_owned(), value.clone())));
        let spec = PaneSpec {
            args,
            ..self.spec.clone()
        };
        // Pipes and commands write to the session's own service, so an external one must never take over its pane.
        let attach_options = self.kind.attach_options;
        if !attach_options.is_empty() && attach_options.iter().all(|name| option(&self.spec, name).is_none()) {
            cover(PaneSpec { name: None, ..spec }, cx);
            return Ok(());
        }
        self.send(spec)
    }

    fn launch(&self, launch: Launch, cx: &mut Context) -> Result<(), String> {
        match launch {
            Launch::Configured => self.send(self.spec.clone())?,
            Launch::Options(args) => self.start_with(args, cx)?,
            Launch::Command(spec) => cover(*spec, cx),
            Launch::Form(name, values) => {
                let template = self.kind.templates.iter().find(|template| template.name == name);
                let template = template.ok_or_else(|| format!("form `{name}` not found"))?;
                let mut form = Form::new(template.description, template.fields, self.cwd.clone());
                for (field, value) in &values {
                    form.set(field, value);
                }
                if let Some(empty) = template.fields.iter().find(|field| !values.contains_key(field.name)) {
                    form.focus(empty.name);
                }
                cx.form(form, Action::Submit);
            }
            other => return Err(format!("unsupported choice {other:?}")),
        }
        Ok(())
    }
}

impl View for ChoiceView {
    type Item = Launch;
    type Action = Action;
    const KIND: &'static str = "choice";

    fn title(&self, _: &Context) -> String {
        format!("{} \u{25b8} choose {}", self.spec.kind, self.kind.choice.subject)
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let choose = ActionSpec::new("Enter", "use the selected row", Action::Choose).hint("choose");
        vec![
            choose.require(cx.selected().is_some(), "no row is selected"),
            ActionSpec::new("r", "scan this machine again", Action::Rescan).hint("rescan"),
        ]
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::Choose => self.launch(cx.selected().cloned().ok_or("no row is selected")?, cx),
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
        match &self.discovery {
            Discovery::Due => {
                let (finder, shell_dir, wake) = (self.finder, self.shell_dir.clone(), Arc::clone(&self.wake));
                let find = move || finder.map(|finder| (finder.find)(shell_dir)).unwrap_or_default();
                self.discovery = match BlockingCall::start(find, move |_| wake()) {
                    Ok(call) => Discovery::Running(call),
                    Err(error) => {
                        cx.error(format!("cannot scan this machine: {error}"));
                        Discovery::Finished
                    }
                };
            }
            Discovery::Running(call) => {
                if let Some(found) = call.try_take() {
                    (self.found, self.discovery) = (found, Discovery::Finished);
                }
            }
            Discovery::Finished => {}
        }
    }

    fn rows(&self, _: usize) -> Vec<Row<Launch>> {
        let row = |target: Target, role| {
            // The selection follows this key, so a row that is found later never slips under it.
            Row::new(format!("{} {}", target.name, target.location), target.launch)
                .text(escape_line(&target.name))
                .accent(role)
                .text(escape_line(&target.location))
                .text(target.effect)
                .accent(Role::TextDim)
        };
        let (choice, is_sample) = (self.kind.choice, option(&self.spec, SAMPLE) == Some("true"));
        let configured = is_sample
            .then(|| Target::new("sample", "built in", choice.sample, Launch::Configured))
            .or_else(|| (choice.configured)(&self.spec, &self.cwd))
            .unwrap_or_else(|| Target::new("as configured", "in the layout", "start it", Launch::Configured));
        let mut locations = std::collections::HashSet::from([configured.location.clone()]);
        let found = self
            .found
            .iter()
            .filter(|target| locations.insert(target.location.clone()));
        let mut rows = vec![row(configured, if is_sample { Role::TextWarn } else { Role::TextInfo })];
        rows.extend(found.map(|target| row(target.clone(), Role::TextInfo)));
        for &(name, template) in choice.forms {
            let launch = Launch::Form(template, BTreeMap::new());
            rows.push(row(Target::new(name, "", "enter its settings", launch), Role::Text));
        }
        rows
    }

    fn overview(&self, _: Size, _: &Context) -> Vec<Line> {
        let notes = self.kind.choice.notes.iter().map(|note| line(*note, Role::TextDim));
        std::iter::once(Line::new()).chain(notes).collect()
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        let text = match self.discovery {
            Discovery::Due | Discovery::Running(_) => "Scanning this machine\u{2026}",
            Discovery::Finished if self.finder.is_none() => "",
            Discovery::Finished if self.found.is_empty() => self.kind.choice.none_found,
            Discovery::Finished => "Nothing on this machine is opened until you choose it.",
        };
        Some(line(text, Role::TextDim))
    }

    fn submit_form(&mut self, _: &Action, form: &Form, cx: &mut Context) -> Result<(), String> {
        let values = form.values().filter(|(_, value)| !value.is_empty());
        self.start_with(
            values
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            cx,
        )
    }
}

impl SessionHooks for ChoiceView {}
