//! The build pane: each task's state, log and reason, the critical path, and the targets that can be built.

mod rows;

use std::{sync::Arc, time::Duration};

use qd_build::{BuildEngine, BuildOptions, BuildRequest, BuildSnapshot, Command, EngineConfig, Phase, Task};
use qd_core::{Handle, Policy, Record};
use qd_kit::{
    ActionSpec, Context, Detail, DialogHooks, Field, FieldKind, InputError, Line, OverviewHooks, Prompt, Row, View,
    ViewHooks, format, line,
};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneKind, PaneTemplate, Refused, SessionHooks, SessionLinks, TimeMode, base_dir,
    capability::Lifecycle,
    option,
    view::{EngineGuard, new_tab, pane_spec},
};
use qd_ui::Role;

use rows::{CRITICAL_PATH, TARGETS, TASKS};

const FIELDS: &[Field] = &[
    Field::new(
        "path",
        FieldKind::Path,
        "Directory in a project with turbo.json or .buckconfig (default: this one)",
    ),
    Field::new(
        "targets",
        FieldKind::Text,
        "Tasks or targets that r builds, such as test or //app:main",
    ),
];

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("build", "builds of turbo.json and BUCK projects", open);
    kind.options = Some(&["path", "socket", "targets"]);
    kind.templates = &[PaneTemplate {
        name: "build",
        description: "run turbo.json tasks or BUCK targets, and see why each ran",
        fields: FIELDS,
    }];
    kind.time_mode = TimeMode::Recorded;
    kind.has_control_socket = true;

    kind
};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

struct BuildView {
    handle: EngineGuard<BuildEngine>,
    state: Arc<BuildSnapshot>,
    version: u64,
}

#[derive(Clone)]
enum Action {
    Send(Command),
    /// Opens a section of the details.
    Show(usize),
    OpenDiagnostics,
    /// Asks for a line for this task's standard input.
    Input(String),
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let (mut options, mut config) = (BuildOptions::default(), EngineConfig::default());
    let targets = option(spec, "targets").unwrap_or_default();
    options.targets.extend(targets.split_whitespace().map(str::to_owned));
    config.request = BuildRequest::new(options, base_dir(spec).join(option(spec, "path").unwrap_or(".")));
    config.request.has_terminal = true;
    config.diagnostics = context.share(|| Ok(qd_compiler_messages::Store::default()))?;
    let socket = option(spec, "socket")
        .filter(|name| !name.contains('/'))
        .zip(context.session.sockets.as_ref());
    config.socket = socket.map(|(name, directory)| directory.join(format!("build/{name}.sock")));
    let view = BuildView {
        handle: EngineGuard::start(context, config, Policy::default(), SHUTDOWN_TIMEOUT)?,
        state: Arc::default(),
        version: 0,
    };
    let mut pane = context.pane(view, spec)?;
    if option(spec, "view").or(option(spec, "filter")).is_none() {
        pane.cx.show_tab(TARGETS);
    }
    Ok(Box::new(pane))
}

impl View for BuildView {
    /// A task, or `None` for a target. The row's key is its name.
    type Item = Option<Arc<Task>>;
    type Action = Action;
    const KIND: &'static str = "build";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.overview().dialog();

    fn title(&self, _: &Context<Self>) -> String {
        let project = self.state.root.file_name().unwrap_or_default().display();
        match self.state.requested.join(" ").as_str() {
            "" => format!("build \u{25b8} {project}"),
            names => format!("build \u{25b8} {project} \u{25b8} {names}"),
        }
    }

    fn tabs(&self) -> &[qd_kit::Tab] {
        rows::TABS
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let (state, name) = (&self.state, cx.selected_row().map(|row| row.key.clone()));
        let start = |keys, label, command| {
            ActionSpec::new(keys, label, Action::Send(command))
                .require(!state.phase.is_active(), "a build is running; C cancels it")
        };
        let run = |only, force| Command::Run { only, force };
        let mut actions = if cx.tab() == TARGETS {
            let targets = Vec::from_iter(name.clone());
            let build = start("Enter, b", "run the selected target", Command::Build(targets));
            vec![build.hint("build").require(name.is_some(), "no target is selected")]
        } else {
            let selected = |force| run(name.clone(), force);
            let task = cx.selected_row().and_then(|row| row.item.as_ref());
            let input = Action::Input(name.clone().unwrap_or_default());
            let own = [
                ActionSpec::new("l, Enter", "show the log", Action::Show(0)).hint("log"),
                start("b", "run the selected task with its dependencies", selected(false)).hint("run one"),
                ActionSpec::new("W", "show why it ran", Action::Show(1)),
                start("B", "force the selected task and its dependencies", selected(true)),
                ActionSpec::new("i", "send a line to the task's input", input)
                    .hint("input")
                    .require(
                        task.is_some_and(|task| task.accepts_input()),
                        "the task has no open input",
                    ),
            ];
            own.map(|spec| spec.require(name.is_some(), "no task is selected"))
                .to_vec()
        };

        let watch = if state.is_watching {
            ActionSpec::new("f", "stop watching", Action::Send(Command::Watch(false))).hint("unwatch")
        } else {
            start("f", "watch: build now and after each change", Command::Watch(true)).hint("watch")
        };
        actions.extend([
            start("r", "run the build again", run(None, false)).hint("run all"),
            ActionSpec::new(
                "C",
                "cancel: stop all tasks and watching",
                Action::Send(Command::Cancel),
            )
            .hint("cancel")
            .require(state.is_busy(), "nothing is running"),
            watch,
            ActionSpec::new("o", "open the diagnostics", Action::OpenDiagnostics).hint("errors"),
            start("R", "force all tasks, ignoring the cache", run(None, true)),
        ]);
        actions
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        match action {
            // The engine refuses only a build during another, which the pane is about to show.
            Action::Send(command) => drop(self.handle.request(command)?),
            Action::Show(section) => {
                cx.detail.section = section;
                cx.focus_detail();
            }
            Action::Input(task) => {
                let prompt = Prompt::new("input: ", "", format!("a line for {task}"));
                cx.prompt(prompt, Action::Input(task));
            }
            Action::OpenDiagnostics => {
                let root = self.state.root.display().to_string();
                let spec = pane_spec("diagnostics", &[("path", &root), ("ruff", "off")]);
                cx.emit(new_tab("diagnostics".to_owned(), spec));
            }
        }
        Ok(())
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        let previous = std::mem::replace(&mut self.state, self.handle.snapshot());
        if Arc::ptr_eq(&previous, &self.state) {
            return;
        }
        cx.detail.is_wrapped |= self.version == 0;
        self.version += 1;
        if self.state.builds != previous.builds && cx.tab() == TARGETS {
            cx.show_tab(TASKS);
        }
        let failure = |state: &BuildSnapshot| state.failed().next().filter(|_| !state.phase.is_active()).cloned();
        let is_new = failure(&previous).is_none() || self.state.builds != previous.builds;
        if let Some(task) = failure(&self.state).filter(|_| is_new && cx.tab() == TASKS && !cx.is_detail_open()) {
            cx.select(task.action.id.as_str());
            cx.detail.section = 0;
            cx.open_detail();
        }
    }

    fn rows(&self, tab: usize) -> Vec<Row<Self::Item>> {
        match (tab, self.state.targets.as_deref()) {
            (TASKS, _) => self
                .state
                .tasks
                .iter()
                .filter(|task| task.is_listed())
                .map(rows::task)
                .collect(),
            (CRITICAL_PATH, _) => self.state.critical_path.iter().map(rows::task).collect(),
            (_, Some(Ok(targets))) => targets.iter().map(rows::target).collect(),
            _ => Vec::new(),
        }
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn detail_version(&self, _: &Context<Self>) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, tab: usize) -> String {
        match (tab, self.state.targets.as_deref(), &self.state.error) {
            (TARGETS, Some(Err(error)), _) | (TASKS, _, Some(error)) => error,
            (TARGETS, Some(Ok(_)), _) => "the project has no tasks or targets",
            (TARGETS, ..) => "reading the build files",
            (TASKS, ..) if self.state.phase.is_active() => "reading the build files",
            (TASKS, ..) => "no tasks yet \u{b7} r builds, and 3 lists the targets",
            _ => "the chain of tasks that took longest appears when a build has ended",
        }
        .to_owned()
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        let row = cx.selected_row()?;
        let target = || Detail::new(&row.key, vec![qd_kit::field(row.cell_text(1), row.cell_text(2))]);
        let describe = |task: &Arc<Task>| rows::detail(task, cx.detail.section);
        Some(row.item.as_ref().map_or_else(target, describe))
    }

    fn status(&self, _: &Context<Self>) -> String {
        if self.state.is_watching { "watching" } else { "" }.to_owned()
    }

    fn summary(&self, _: &Context<Self>) -> Option<Line> {
        let (state, progress) = (&self.state, self.state.progress());
        let time = state.duration.map(format::duration).unwrap_or_default();
        Some(match state.phase {
            Phase::Idle => line("nothing has run yet", Role::TextDim),
            Phase::Planning => line("reading the build files", Role::TextInfo),
            Phase::Running => line(format!("building: {progress}"), Role::TextInfo),
            Phase::Cancelled => line(format!("cancelled: {progress}"), Role::TextWarn),
            Phase::Ended if state.error.is_some() => line("failed before any task ran", Role::TextError),
            Phase::Ended if state.is_success() && state.counts().running > 0 => line(progress, Role::TextInfo),
            Phase::Ended if state.is_success() => line(format!("succeeded in {time}: {progress}"), Role::TextOk),
            Phase::Ended => line(format!("failed in {time}: {progress}"), Role::TextError),
        })
    }
}

impl OverviewHooks for BuildView {
    fn banners(&self) -> Vec<Line> {
        let error = self
            .state
            .error
            .iter()
            .filter(|_| !self.state.tasks.is_empty())
            .flat_map(|text| text.lines());
        let warnings = self.state.warnings.iter().map(|text| line(text, Role::TextWarn));
        error.map(|text| line(text, Role::TextError)).chain(warnings).collect()
    }
}

impl DialogHooks for BuildView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        if let Action::Input(task) = action {
            let (task, text) = (task.clone(), format!("{text}\n"));
            self.perform(Action::Send(Command::Input { task, text }), cx)?;
        }
        Ok(())
    }
}

impl SessionHooks for BuildView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.lifecycle();

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        cx.show_tab(TASKS);
        record
            .get("task")
            .into_iter()
            .for_each(|task| cx.select(task.as_ref().text()));
        Ok(())
    }
}

impl Lifecycle for BuildView {
    fn upgrade_blocker(&self) -> Option<String> {
        self.handle
            .snapshot()
            .is_busy()
            .then(|| "a build, its persistent tasks or its watcher would be stopped".to_owned())
    }
}
