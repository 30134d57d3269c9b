//! The why pane. It sends only after a key: one in this pane, or the one in another pane that has just opened it.

use std::{sync::Arc, time::Duration};

use qd_command::time::TimeArg;
use qd_core::{Timestamp, Wake};
use qd_kit::{
    ActionSpec, Canvas, Cursor, Detail, DetailView, Focus, InputError, Line, PaneEvent, Prompt, Scroll, Tab, View,
    guard::Access,
    line,
    verbs::{SelectedService, ServiceVerb},
};
use qd_mux::PaneSpec;
use qd_os::process::{Field, Stat};
use qd_pane::{OpenContext, Pane, PaneKind, PaneTemplate, Refused, SessionHooks, TimeMode, option, view::refused};
use qd_tty::Rect;
use qd_ui::{Glyphs, Role};
use qd_why::{Answer, Check, Outcome, Question, Target};
use qd_why_cluster::Selection;
use qd_why_view::{Transcript, parse_requests, parse_target, plain_text, printable_target};

use super::{
    cluster::Cluster,
    worker::{Event, Worker},
};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("why", "why a URL, port or service fails or is slow", open);
    kind.options = Some(&[
        "cluster",
        "context",
        "kubeconfig",
        "namespace",
        "passive",
        "requested",
        "requests",
        "since",
        "started",
        "target",
        "until",
    ]);
    // The pane asks for the target itself, so that a URL's password is not saved among its options.
    kind.templates = &[PaneTemplate {
        name: "why",
        description: "find out why a URL, port or service fails or is slow",
        fields: &[],
    }];
    kind.time_mode = TimeMode::Recorded;
    kind.uses_root_view = true;
    kind.needs_confirmation = |spec| spec.args.contains_key("requested");
    kind
};

/// An older request comes from a saved session or layout, or from before an upgrade.
const MAX_REQUEST_AGE: Duration = Duration::from_secs(5);
const TABS: &[Tab] = &[Tab::custom("Why")];

type Context = qd_kit::Context<WhyView>;

#[derive(Clone)]
enum Action {
    Run,
    Stop,
    EditTarget,
    Copy,
}

enum State {
    Idle,
    Running(Worker),
    Finished(Box<Answer>),
    Stopped(String),
}

struct WhyView {
    question: Question,
    cluster: Cluster,
    /// The start of the target's process, which distinguishes it from a later one with its pid.
    start_ticks: Option<u64>,
    state: State,
    steps: Vec<Check>,
    /// The service of the last answer's cause.
    cause: Option<SelectedService>,
    text: DetailView,
    /// Whether the next draw scrolls to the last step, or to the answer above the steps.
    has_news: bool,
    wake: Wake,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let now = qd_kit::now().at;
    let invalid = |key: &str, reason: &str| Refused(format!("invalid `{key}` option: {reason}"));
    let time = |key| {
        let time = option(spec, key).map(TimeArg::parse).transpose();
        time.map(|time| Some(time?.resolve(now)))
            .map_err(|error| invalid(key, &error.message))
    };
    let is_passive = spec.args.get("passive").map_or(Ok(false), |text| text.parse());
    let is_passive: bool = is_passive.map_err(|_| invalid("passive", "expected true or false"))?;
    let requests = option(spec, "requests").map(parse_requests).transpose();
    let question = Question {
        target: option(spec, "target").map(parse_target).transpose().map_err(refused)?,
        since: time("since")?,
        until: time("until")?,
        is_passive: is_passive || qd_kit::guard::is_read_only(),
        requests: requests.map_err(|reason| invalid("requests", reason))?,
        ..Question::default()
    };
    if question.since > question.until.or(Some(now)) {
        return Err(invalid("since", "it is after `until`, or in the future"));
    }
    let text = |key| option(spec, key).map(str::to_owned);
    let selection = Selection {
        kubeconfig: text("kubeconfig").map(Into::into),
        context: text("context"),
        cluster_id: text("cluster"),
        namespace: text("namespace"),
    };
    let view = WhyView {
        question,
        cluster: Cluster {
            selection,
            fronts: context.fronts,
            may_read_passively: !is_passive,
        },
        start_ticks: option(spec, "started").and_then(|text| text.parse().ok()),
        state: State::Idle,
        steps: Vec::new(),
        cause: None,
        text: DetailView::default(),
        has_news: false,
        wake: Arc::clone(&context.wake),
    };
    let mut pane = context.pane(view, spec)?;
    let requested = option(spec, "requested").and_then(|text| text.parse().ok());
    if requested.is_some_and(|nanos| (now.before(MAX_REQUEST_AGE)..=now).contains(&Timestamp(nanos))) {
        pane.view.start()?;
    } else if !spec.args.contains_key("target") {
        pane.view.ask_for_target(&mut pane.cx);
    }
    Ok(Box::new(pane))
}

/// Splits `-n NAME` and `--context NAME` off the end of a prompt's text. The kubeconfig stays that of `current`.
fn split_selection<'a>(text: &'a str, current: &Selection) -> (&'a str, Selection) {
    let mut selection = Selection {
        kubeconfig: current.kubeconfig.clone(),
        ..Selection::default()
    };
    let mut target = text.trim();
    while let Some((start, value)) = target.rsplit_once(' ')
        && let Some((rest, flag)) = start.trim_end().rsplit_once(' ')
    {
        match flag {
            "-n" | "--namespace" => selection.namespace = Some(value.to_owned()),
            "--context" => selection.context = Some(value.to_owned()),
            _ => break,
        }
        target = rest.trim_end();
    }
    if selection.context == current.context {
        selection.cluster_id.clone_from(&current.cluster_id);
    }
    (target, selection)
}

impl WhyView {
    fn start(&mut self) -> Result<(), Refused> {
        if let (Some(Target::Pid(pid)), Some(_)) = (&self.question.target, self.start_ticks)
            && Stat::read(*pid).is_some_and(|stat| stat.get(Field::StartTime) != self.start_ticks)
        {
            return Err(Refused(format!("process {pid} has exited, and another has its pid")));
        }
        let worker = Worker::start(self.question.clone(), self.cluster.clone(), Arc::clone(&self.wake));
        self.state = State::Running(worker.map_err(|error| format!("cannot start the investigation: {error}"))?);
        self.steps.clear();
        Ok(())
    }

    fn printable_target(&self) -> Option<String> {
        Some(printable_target(&self.question.target.as_ref()?.to_string()))
    }

    fn ask_for_target(&self, cx: &mut Context) {
        let mut text = self.question.target.as_ref().map(Target::to_string).unwrap_or_default();
        let Selection { namespace, context, .. } = &self.cluster.selection;
        for (flag, value) in [("-n", namespace), ("--context", context)] {
            text.extend(value.as_ref().map(|value| format!(" {flag} {value}")));
        }
        let help = "URL, HOST:PORT, port, service, container, pid or KIND/NAME [-n NAME]; empty for this machine";
        cx.prompt(Prompt::new("why: ", &text, help), Action::EditTarget);
    }

    /// Returns the answer and then the steps, or else the steps so far and the state.
    fn lines(&self, columns: Option<u16>, glyphs: Glyphs) -> Vec<Line> {
        let transcript = Transcript::new(columns, glyphs, qd_kit::now());
        let rest = match &self.state {
            State::Idle => vec![line(
                "Nothing has been sent. r investigates, and e changes the target.",
                Role::TextDim,
            )],
            State::Running(_) => vec![line("checking\u{2026}", Role::TextDim)],
            State::Finished(answer) => return transcript.answer_with_checks(answer),
            State::Stopped(reason) => vec![line(qd_os::text::escape_line(reason), Role::TextWarn)],
        };
        self.steps
            .iter()
            .flat_map(|step| transcript.step(step))
            .chain(rest)
            .collect()
    }

    fn heading(&self) -> String {
        let state = match &self.state {
            State::Idle => "not started",
            State::Running(_) => "investigating",
            State::Stopped(_) => "no answer",
            State::Finished(answer) => match answer.outcome {
                Outcome::Cause => "cause found",
                Outcome::Unexplained => "no cause found",
                Outcome::NoProblem => "no problem found",
                _ => "cannot tell",
            },
        };
        format!("{state}{}", if self.question.is_passive { " (passive)" } else { "" })
    }
}

impl View for WhyView {
    type Item = ();
    type Action = Action;
    const KIND: &'static str = "why";

    fn title(&self, _: &Context) -> String {
        format!(
            "why \u{25b8} {}",
            self.printable_target().as_deref().unwrap_or("this machine")
        )
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, _: &Context) -> Vec<ActionSpec<Action>> {
        let (spec, is_running) = (ActionSpec::new, matches!(self.state, State::Running(_)));
        vec![
            spec("r", "start the investigation again", Action::Run)
                .hint("run")
                .require(!is_running, "it is running"),
            spec("X", "stop the investigation", Action::Stop)
                .hint("stop")
                .require(is_running, "it is not running"),
            spec("e", "edit the target\u{2026}", Action::EditTarget).hint("target"),
            spec("y", "copy the transcript", Action::Copy)
                .hint("copy")
                .require(!matches!(self.state, State::Idle), "nothing has run yet"),
        ]
    }

    fn selected_service(&self, _: &Context) -> Option<SelectedService> {
        let cause = self.cause.clone().filter(|_| matches!(self.state, State::Finished(_)));
        let target = || crate::selection::from_target(self.question.target.as_ref()?, self.start_ticks);
        Some(cause.or_else(target)?.without(ServiceVerb::Why))
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Run | Action::Stop | Action::EditTarget | Action::Copy => Access::Read,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::Run => self.start()?,
            Action::Stop => self.state = State::Stopped("Stopped. Nothing more is sent.".to_owned()),
            Action::EditTarget => self.ask_for_target(cx),
            Action::Copy => {
                cx.emit(PaneEvent::Clipboard(
                    plain_text(&self.lines(None, Glyphs::Unicode)).into_bytes(),
                ));
                cx.info("copied");
            }
        }
        Ok(())
    }

    fn submit(&mut self, _: &Action, text: &str, _: &mut Context) -> Result<(), InputError> {
        let (text, selection) = split_selection(text, &self.cluster.selection);
        let target = Some(text).filter(|text| !text.is_empty()).map(parse_target);
        let target = target.transpose().map_err(|error| error.to_string())?;
        if target != self.question.target || selection != self.cluster.selection {
            self.cluster.selection = selection;
            // That number was chosen for another URL.
            self.question.requests = None;
            (self.question.target, self.start_ticks, self.state) = (target, None, State::Idle);
            self.steps.clear();
        }
        self.start().map_err(|refused| refused.0.into())
    }

    fn update(&mut self, _: &mut Context) {
        while let State::Running(worker) = &self.state
            && let Some(event) = worker.next_event()
        {
            self.has_news = true;
            match event {
                Event::Step(check) => self.steps.push(check),
                Event::Finished(answer) => {
                    self.cause = crate::selection::from_answer(&answer);
                    self.state = State::Finished(answer);
                }
                Event::Failed(reason) => self.state = State::Stopped(reason),
            }
        }
    }

    fn status(&self, _: &Context) -> String {
        let zone = qd_kit::now().zone;
        let times = match (&self.state, self.question.since, self.question.until) {
            (State::Finished(answer), None, None) => vec![("at", Some(answer.end))],
            (_, since, until) => vec![("since", since), ("until", until)],
        };
        let parts = times
            .into_iter()
            .filter_map(|(word, time)| Some(format!("{word} {:.19}", time?.date_time(&zone))));
        let Selection { context, namespace, .. } = &self.cluster.selection;
        let place = context
            .iter()
            .chain(namespace)
            .map(|name| qd_os::text::escape_line(name));
        Vec::from_iter(place.chain(parts)).join(" ")
    }

    fn summary(&self, _: &Context) -> Option<Line> {
        None
    }

    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, _: &mut Context) -> Cursor {
        let lines = self.lines(Some(area.w.saturating_sub(2)), canvas.theme.glyphs());
        if std::mem::take(&mut self.has_news) {
            let is_finished = matches!(self.state, State::Finished(_));
            self.text
                .scroll_to_line(if is_finished { 0 } else { lines.len().saturating_sub(1) });
        }
        self.text.is_wrapped = true;
        self.text.set(Detail::new(self.heading(), lines));
        self.text.draw(canvas, area, focus);
        None
    }

    fn scroll_body(&mut self, scroll: Scroll, _: &mut Context) {
        self.text.scroll(scroll);
    }
}

impl SessionHooks for WhyView {
    fn is_restricted(&self) -> bool {
        true
    }

    fn root_view_changed(&mut self, cx: &mut Context) -> Result<(), Refused> {
        if qd_root::is_active() {
            cx.info("r investigates as root");
        }
        Ok(())
    }

    fn text(&self, with_scrollback: bool, _: &Context) -> Option<String> {
        with_scrollback.then(|| plain_text(&self.lines(None, Glyphs::Unicode)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prompt_may_end_with_a_namespace_and_a_context() {
        let pinned = Selection {
            context: Some("prod".to_owned()),
            cluster_id: Some("1f".to_owned()),
            ..Selection::default()
        };
        let (target, selection) = split_selection(" svc/web  -n shop --context prod", &pinned);
        assert_eq!((target, selection.namespace.as_deref()), ("svc/web", Some("shop")));
        assert_eq!(selection.cluster_id, pinned.cluster_id);
        assert_eq!(split_selection("svc/web --context test", &pinned).1.cluster_id, None);
        assert_eq!(
            split_selection("/run/a b c.sock", &pinned),
            ("/run/a b c.sock", Selection::default())
        );
    }
}
