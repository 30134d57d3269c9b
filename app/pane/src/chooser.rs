//! The rows that every choice ends with, and the effect of choosing a row.

use std::{collections::BTreeMap, path::PathBuf, sync::mpsc};

use qd_kit::{Context, Form, Line, View, line};
use qd_mux::{Action, Arrange, FocusPolicy, OpenRequest, PanePosition, PaneSpec};
use qd_os::text::escape_line;
use qd_ui::Role;

use crate::{
    Fronts, PaneEvent, PaneKind, PaneTemplate,
    choice::{Launch, RUNNING, SAMPLE, Target},
    option,
    view::pane_spec,
};

/// The location in the row of a sample.
const BUILT_IN: &str = "built in";
/// The width of the labels that explain a row, with their gap.
const LABEL_WIDTH: usize = 15;

/// Returns a label and its text, which wraps to this width.
fn labelled(label: &str, role: Role, text: &str, width: u16) -> Vec<Line> {
    let text = escape_line(text);
    let rows = qd_ui::wrap(&text, usize::from(width).saturating_sub(LABEL_WIDTH).max(1));
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels
        .zip(rows)
        .map(|(label, row)| {
            vec![
                (format!("{label:<LABEL_WIDTH$}"), role),
                (text[row].to_owned(), Role::Text),
            ]
        })
        .collect()
}

/// Returns the event that opens a pane over the one that emits it. That one returns when the new pane closes.
pub fn cover(spec: PaneSpec) -> PaneEvent {
    let request = OpenRequest {
        spec,
        spot: PanePosition::InPlace { close_replaced: false },
        follow: FocusPolicy::Yes,
        until: None,
    };
    PaneEvent::Do(Box::new(Action::Arrange(Arrange::Open(request))))
}

/// The link between a list and the pane for which a user chooses from it.
#[derive(Clone)]
pub struct Chooser {
    fronts: Fronts,
    kind: PaneKind,
    spec: PaneSpec,
    cwd: PathBuf,
    /// Takes the spec to start. It is absent if the pane runs already, under the list.
    sender: Option<mpsc::Sender<PaneSpec>>,
}

impl Chooser {
    /// Creates the choice for a pane that has not started, whose directory resolves to `cwd`. The receiver gets the
    /// spec to start, which equals `spec` for the layout's own settings.
    pub fn new(fronts: Fronts, kind: &PaneKind, spec: PaneSpec, cwd: PathBuf) -> (Self, mpsc::Receiver<PaneSpec>) {
        let (sender, chosen) = mpsc::channel();
        let mut chooser = Self::for_running(fronts, kind, spec, cwd);
        chooser.sender = Some(sender);
        (chooser, chosen)
    }

    /// Creates the choice for a list that covers a running pane. No choice replaces that pane.
    pub fn for_running(fronts: Fronts, kind: &PaneKind, spec: PaneSpec, cwd: PathBuf) -> Self {
        Self {
            fronts,
            kind: *kind,
            spec,
            cwd,
            sender: None,
        }
    }

    /// Returns the kind of the pane for which the user chooses.
    pub fn kind(&self) -> &PaneKind {
        &self.kind
    }

    /// Returns whether the pane's own settings are a sample.
    pub fn is_sample(&self) -> bool {
        option(&self.spec, SAMPLE) == Some("true")
    }

    /// Returns the row for the pane's own settings.
    pub fn configured(&self) -> Target {
        let choice = self.kind.choice;
        let target = (self.is_sample())
            .then(|| Target::new("sample", BUILT_IN, choice.sample, Launch::Configured))
            .or_else(|| (choice.configured)(&self.spec, &self.cwd));
        match (target, &self.sender) {
            (Some(target), Some(_)) => target,
            (None, Some(_)) => Target::new("as configured", "in the layout", "start it", Launch::Configured),
            (target, None) => {
                let name = target.map_or_else(|| self.spec.kind.clone(), |target| target.name);
                Target::new(&name, RUNNING, "return to it", Launch::Configured)
            }
        }
    }

    /// Returns the template of a [`Launch::Form`], and the name of the kind that has it.
    fn template(&self, name: &str) -> Option<(&'static str, &'static PaneTemplate)> {
        let mut kinds = [&self.kind].into_iter().chain(self.fronts.kind(name));
        kinds.find_map(|kind| Some((kind.name, kind.templates.iter().find(|template| template.name == name)?)))
    }

    /// Returns the rows that open a form. That of a kind which this build lacks is left out.
    pub fn forms(&self) -> Vec<Target> {
        let form = |&(name, form)| Target::new(name, "", "enter its settings", Launch::Form(form, BTreeMap::new()));
        let forms = self.kind.choice.forms.iter();
        let available = forms.filter(|(_, template)| self.template(template).is_some());
        available.map(form).collect()
    }

    /// Returns the heading above a row of [`Chooser::forms`] or [`Chooser::configured`].
    pub fn section(&self, target: &Target) -> &'static str {
        match target.launch {
            Launch::Configured if self.is_sample() => "Sample",
            Launch::Configured if self.sender.is_none() => "Already open",
            Launch::Form(..) if target.location.is_empty() => "Manual setup",
            _ => "From the layout",
        }
    }

    /// Returns lines of this width that explain a row: the effect of Enter, its facts, and what opens then.
    pub fn explain(&self, target: &Target, width: u16) -> Vec<Line> {
        let template = match &target.launch {
            Launch::Form(name, _) => self.template(name).map(|(_, template)| template),
            _ => None,
        };
        let effect = match (template, target.location.as_str()) {
            (Some(template), "") => template.description.to_owned(),
            (_, "" | RUNNING | BUILT_IN) => target.effect.to_owned(),
            (_, location) => format!("{} ({} at {location})", target.effect, target.name),
        };
        let mut lines = labelled("Enter", Role::HintKey, &effect, width);
        for (label, value) in &target.facts {
            lines.extend(labelled(label, Role::TextDim, value, width));
        }
        let contents = (self.kind.choice.contents)(target);
        if !contents.is_empty() {
            lines.extend([Line::new(), line("VIEWS AND KEYS", Role::TextInfo)]);
        }
        for (label, text) in contents {
            lines.extend(labelled(label, Role::TextDim, text, width));
        }
        lines
    }

    /// Carries out a row's effect. A form is opened with the action `submit`, for [`Chooser::submit_form`].
    pub fn launch<V: View>(&self, launch: Launch, submit: V::Action, cx: &mut Context<V>) -> Result<(), String> {
        match launch {
            Launch::Configured if self.sender.is_none() => cx.emit(PaneEvent::Do(Box::new(Action::ClosePane))),
            Launch::Configured => self.send(self.spec.clone())?,
            Launch::Options(args) => self.start_with(args, cx)?,
            Launch::Pane(spec) => cx.emit(cover(self.with_record_option(*spec))),
            Launch::Form(name, values) => {
                let (_, template) = self.template(name).ok_or_else(|| format!("form `{name}` not found"))?;
                let mut form = Form::new(template.description, template.fields, self.cwd.clone());
                for (field, value) in &values {
                    form.set(field, value);
                }
                if let Some(empty) = template.fields.iter().find(|field| !values.contains_key(field.name)) {
                    form.focus(empty.name);
                }
                cx.form(form, submit);
            }
        }
        Ok(())
    }

    /// Starts a pane with the values of a form that [`Chooser::launch`] has opened.
    pub fn submit_form<V: View>(&self, form: &Form, cx: &mut Context<V>) -> Result<(), String> {
        let values = form.values().filter(|(_, value)| !value.is_empty());
        let args = values.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let Some(kind) = self.other_kind_of(form) else {
            return self.start_with(args.collect(), cx);
        };
        let mut spec = pane_spec(kind, &[]);
        spec.args.extend(args);
        cx.emit(cover(self.with_record_option(spec)));
        Ok(())
    }

    /// Returns the kind whose template has the fields of a form, unless that is the pane's own.
    fn other_kind_of(&self, form: &Form) -> Option<&'static str> {
        let names = || form.values().map(|(name, _)| name);
        let forms = self.kind.choice.forms.iter();
        let mut templates = forms.filter_map(|(_, template)| self.template(template));
        let (kind, _) = templates.find(|(_, template)| template.fields.iter().map(|field| field.name).eq(names()))?;
        (kind != self.kind.name).then_some(kind)
    }

    /// Gives a chosen pane the layout's setting for recording.
    fn with_record_option(&self, mut spec: PaneSpec) -> PaneSpec {
        if let Some(value) = self.spec.args.get(PaneSpec::RECORD) {
            spec.args.entry(PaneSpec::RECORD.to_owned()).or_insert(value.clone());
        }
        spec
    }

    fn send(&self, spec: PaneSpec) -> Result<(), String> {
        let sent = self.sender.as_ref().and_then(|sender| sender.send(spec).ok());
        sent.ok_or_else(|| "cannot start the pane: it is closing".to_owned())
    }

    fn start_with<V: View>(&self, args: BTreeMap<String, String>, cx: &mut Context<V>) -> Result<(), String> {
        let spec = self.with_record_option(PaneSpec {
            args,
            ..self.spec.clone()
        });
        // Pipes and commands write to the session's own service, so an external one must never take over its pane.
        let options = self.kind.attach_options;
        let is_own_service = !options.is_empty() && options.iter().all(|name| option(&self.spec, name).is_none());
        if is_own_service || self.sender.is_none() {
            cx.emit(cover(PaneSpec { name: None, ..spec }));
            return Ok(());
        }
        self.send(spec)
    }
}
