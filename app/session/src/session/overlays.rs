//! Opens overlays and routes their results. The actions on records and time are here too, since most use the timeline.

use std::{sync::Arc, time::Instant};

use qd_core::{Record, Timestamp};
use qd_mux::{Action, BundleScreens, ConsoleOp, Model, PaneId, PaneSpec, SessionOp};
use qd_recorder::Query;
use qd_tty::InputEvent;
use qd_ui::{Outcome, Submit};

use super::Session;
use crate::{
    builtin::{Timeline, TimelineRequest},
    chrome::{Level, OpenOverlay, Purpose},
    error::Result,
    event_loop::Timeout,
    guard,
    invocation::action_request,
    overlays::{
        confirm,
        new_pane::{self, PaneForm},
        palette::{Choice, Palette},
        pickers, prompts,
        search::SearchOverlay,
        sessions, viewers,
    },
    persist,
    record::{self, IncidentTarget},
};

fn is_theme_picker(open: &OpenOverlay) -> bool {
    matches!(open.purpose, Purpose::Theme)
}

/// Returns whether a pane is that of a `qd manage` which only waits to be closed.
fn is_finished_dialog(pane: PaneId, model: &Model) -> bool {
    model.pane(pane).is_some_and(|info| {
        let subcommand = info.spec.command.as_ref().and_then(|words| words.get(1));
        subcommand.is_some_and(|word| word == "manage") && info.title == qd_kit::verbs::FINISHED_TITLE
    })
}

impl Session {
    /// Runs an action that only opens an overlay.
    pub(super) fn open_view(&mut self, action: &Action) -> Result<()> {
        if !self.clients.has_attached() {
            return Err("no client is attached to show it".into());
        }
        let overlay = match self.chrome.resolve_picker(action)? {
            Action::Palette => {
                let pane = self.model.focused().filter(|id| !self.is_rewound(*id));
                let mut palette = Palette::new(pane, &self.model, &mut self.panes, &self.settings, &self.chrome);
                if !self.settings.is_replay() {
                    for scan in palette.start_scan(self.settings.fronts()) {
                        self.in_background(scan, |session, result| {
                            session.chrome.log_failure(result);
                            session.chrome.touch();
                        });
                    }
                }
                Purpose::Palette.with(palette)
            }
            Action::CommandLine => prompts::command_line(self.chrome.command_history()),
            Action::Help => viewers::help(self.settings.keymap()),
            Action::Messages => {
                self.chrome.mark_messages_seen();
                viewers::messages(self.chrome.messages())
            }
            Action::PanePicker => pickers::panes(&self.model, &self.panes),
            Action::TabPicker => pickers::tabs(&self.model),
            Action::SessionPicker => self.session_list(),
            Action::ThemePicker => {
                self.settings.keep_theme(self.settings.theme().name().to_owned());
                pickers::themes(&self.settings)
            }
            Action::LeaderPicker => pickers::leaders(self.settings.keymap()),
            Action::NewPanePicker => new_pane::kinds(&self.panes),
            Action::RenameTabPrompt => prompts::rename_tab(&self.model),
            Action::RenamePanePrompt => match prompts::rename_pane(&self.model) {
                Some(prompt) => prompt,
                None => return Ok(()),
            },
            Action::SearchEverything => {
                let dir = self.panes.focused_dir(&self.model, &self.settings);
                let past = self.records.past_sessions(&self.settings, &mut self.chrome);
                SearchOverlay::open(dir, past, &self.model, &mut self.panes)?
            }
            _ => return Ok(()),
        };
        self.chrome.open(overlay);
        Ok(())
    }

    pub(super) fn session_list(&mut self) -> OpenOverlay {
        let summary = persist::summary(&self.model, &self.panes, |info| info.label().to_owned());
        sessions::list(&summary, self.persist.archive(), &self.settings, &mut self.chrome)
    }

    pub(super) fn overlay_outcome(&mut self, client: u32, outcome: Outcome) {
        match outcome {
            Outcome::Ignored => {}
            Outcome::Changed => {
                let picker = self.chrome.overlays().last().filter(|top| is_theme_picker(top));
                let theme = picker.and_then(|top| top.overlay.current()).map(str::to_owned);
                if let Some(name) = theme.filter(|name| name != self.settings.theme().name()) {
                    let _ = self.preview_theme(&name);
                }
                self.poll_search();
                self.poll_timeline(client);
                self.chrome.touch();
            }
            Outcome::Close => {
                if self.chrome.pop().is_some_and(|closed| is_theme_picker(&closed)) {
                    let _ = self.preview_theme(&self.settings.config().theme.clone());
                }
                if !self.chrome.has_overlay() && self.settings.is_welcome() {
                    self.event_loop.end("no session was chosen");
                }
                self.touch_all();
            }
            Outcome::Submit(Submit::Copy(text)) => self.copy_out(&text),
            Outcome::Submit(_) if self.chrome.top_as::<PaneForm>().is_some() => self.submit_pane_form(),
            Outcome::Submit(_) if self.chrome.top_as::<Palette>().is_some() => self.submit_palette(client),
            Outcome::Submit(result) => {
                if let Some(closed) = self.chrome.pop() {
                    self.touch_all();
                    self.submitted(client, closed.purpose, result);
                }
            }
        }
    }

    fn submitted(&mut self, client: u32, purpose: Purpose, result: Submit) {
        if let Some(invocation) = purpose.action(&result) {
            self.run_invocation(client, &invocation);
            return;
        }
        let changed = match &purpose {
            Purpose::RenameSession(_) | Purpose::EndSession(_) | Purpose::ForgetSession(_) => Some("managing sessions"),
            Purpose::Leader => Some("choosing the leader key"),
            _ => None,
        };
        if let Some(Err(error)) = changed.map(guard::check_change) {
            return self.chrome.report(Level::Error, error);
        }
        match (purpose, result) {
            (Purpose::Kind, Submit::Pick { ids, .. }) => ids.iter().for_each(|id| self.choose_template(client, id)),
            (Purpose::Offer, Submit::Pick { ids, .. }) => match ids.concat().strip_prefix(':') {
                Some(begun) => self.chrome.open(prompts::begun_command(begun)),
                None => self.run_line(client, &ids.concat()),
            },
            (Purpose::Client, Submit::Pick { ids, .. }) => {
                let chosen = ids.first().and_then(|id| id.parse().ok());
                self.detach_clients(client, |id| Some(id) == chosen);
            }
            (Purpose::CommandLine, Submit::Text(text)) => self.run_line(client, &text),
            (Purpose::Argument(name), Submit::Text(text)) => self.run_line(client, &format!("{name} {text}")),
            (Purpose::Session, Submit::Pick { ids, verb }) => {
                let choose = |id| sessions::choose(id, verb, self.settings.name(), &mut self.chrome);
                if let Some((name, mode)) = ids.first().map(String::as_str).and_then(choose) {
                    self.switch_client(client, name, mode);
                }
            }
            (Purpose::RenameSession(old), Submit::Text(name)) if old == self.settings.name() => {
                let renamed = self.rename_session(&name);
                self.chrome.check(renamed);
            }
            (Purpose::RenameSession(old), Submit::Text(name)) => {
                let request = action_request(&["rename-session", &name]);
                sessions::send_request(&old, request, &self.settings, &mut self.chrome);
            }
            (Purpose::EndSession(name), Submit::Confirmed) => self.end_session(Some(&name)),
            (Purpose::ForgetSession(name), Submit::Confirmed) => {
                self.chrome.check(self.persist.forget(name, &self.settings));
            }
            (Purpose::Leader, Submit::Pick { ids, .. }) => self.settings.choose_leader(&ids.concat(), &mut self.chrome),
            (Purpose::Search(id, direction), Submit::Text(text)) => {
                self.chrome
                    .check(self.panes.search(id, &text, direction, &mut self.model));
            }
            (Purpose::Confirm(invocations), Submit::Confirmed) => {
                for invocation in invocations {
                    self.run_confirmed(client, &invocation);
                }
            }
            (Purpose::EndPanes(invocation, shown), Submit::Confirmed) => {
                let checked = confirm::check_ends_only(&invocation, &shown, &self.settings, &self.model);
                if self.chrome.check(checked).is_some() {
                    self.run_confirmed(client, &invocation);
                }
            }
            (Purpose::Request(token), Submit::Confirmed) => self.run_confirmed_request(&token),
            (Purpose::Permissions(request), answer) => self.answer_permissions(&request, answer == Submit::Confirmed),
            (Purpose::Paste(id, data), Submit::Confirmed) => self.input_to_synced(id, &InputEvent::Paste(data)),
            _ => {}
        }
    }

    /// Runs the request of a script that a user has confirmed.
    fn run_confirmed_request(&mut self, token: &Arc<()>) {
        let (model, settings) = (&self.model, &self.settings);
        let Some(request) = self.scripts.take_confirmed(token, model, &mut self.clients, settings) else {
            return;
        };
        let client = request.client;
        if let Some(reply) = self.execute_request(request) {
            self.clients.reply(client, reply);
        }
    }

    fn submit_palette(&mut self, client: u32) {
        let Some((id, choice)) = self.chrome.top_as::<Palette>().and_then(|palette| palette.chosen()) else {
            return;
        };
        self.chrome.pop();
        self.chrome.count_palette_use(&id);
        self.touch_all();
        match choice {
            Choice::Action(action) => {
                let question = confirm::palette_action(&action, &self.settings, &self.model);
                let is_busy =
                    confirm::danger(&action.clone().into(), &self.settings, &self.model, &mut self.panes).is_some();
                match question.filter(|_| !is_busy) {
                    Some(question) => self.chrome.open(question),
                    None => self.run_actions(client, &[action]),
                }
            }
            Choice::Prompt(name) => self.run_named(client, name),
            Choice::Template(template) => self.choose_template(client, &template),
            Choice::View(spec) => self.show_task_view(client, spec),
            Choice::Change { title, argv } => self.chrome.open(confirm::change(&title, argv)),
            Choice::EditConfig => self.edit_config(client),
            Choice::PaneAction(pane, label) => {
                let result = self.update_pane(pane, |pane| pane.controls_mut().run_action(&label));
                if self.chrome.check(result) == Some(false) {
                    self.chrome
                        .toast(Level::Warn, format!("`{label}` is no longer available"));
                }
            }
        }
    }

    /// Goes to the pane that already has these options, or else opens a tab that Esc closes again.
    fn show_task_view(&mut self, client: u32, spec: PaneSpec) {
        // The user may have changed the table and the filter of an open pane.
        let is_reusable = !["view", "filter", "resource"]
            .iter()
            .any(|option| spec.args.contains_key(*option));
        let is_same = |id: &PaneId| {
            let other = self.model.pane(*id).map(|pane| &pane.spec);
            other.is_some_and(|other| {
                other.kind == spec.kind && other.args.iter().filter(|(name, _)| *name != "lazy").eq(&spec.args)
            })
        };
        let open = self.model.tabs().iter().flat_map(qd_mux::Tab::panes).find(is_same);
        if let Some(id) = open.filter(|_| is_reusable) {
            self.run_actions(client, &[Action::FocusPane(id)]);
        } else if let Some(opener) = self.model.focused() {
            let name = Some(spec.args.get("view").unwrap_or(&spec.kind).clone());
            self.perform_for_pane(
                opener,
                Action::NewTab {
                    name,
                    cwd: None,
                    spec: Some(spec),
                },
            );
        }
    }

    /// Opens the configuration in the user's editor, after creating its directory.
    fn edit_config(&mut self, client: u32) {
        if let Err(error) = guard::check_change("editing the configuration") {
            return self.chrome.report(Level::Error, error);
        }
        let path = self.settings.options().config_path.clone();
        let prepare = move || {
            if let Some(dir) = path.parent() {
                std::fs::create_dir_all(dir).map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
            }
            Ok(path.to_string_lossy().into_owned())
        };
        self.in_background(prepare, move |session, path| {
            session.select_client(Some(client));
            if let Some(path) = session.chrome.check(path) {
                let mut editor = PaneSpec::command(qd_pane::editor_at(&path, 1, 1));
                editor.on_exit = qd_mux::OnExit::Close;
                let name = Some("settings".to_owned());
                session.run_actions(
                    client,
                    &[Action::NewTab {
                        name,
                        cwd: None,
                        spec: Some(editor),
                    }],
                );
            }
            session.select_client(None);
        });
    }

    /// Opens the form of a row of the "new pane" list, or its pane if it has no fields.
    fn choose_template(&mut self, client: u32, id: &str) {
        let (kind, template) = id.split_once(' ').unwrap_or((id, ""));
        let mut spec = PaneSpec {
            kind: kind.to_owned(),
            ..PaneSpec::default()
        };
        let Some(kind) = self.panes.registry().kind(kind).filter(|_| !self.settings.is_replay()) else {
            return self.run_actions(client, &[Action::NewPane { spec, direction: None }]);
        };
        let dir = self.panes.focused_dir(&self.model, &self.settings);
        spec.cwd = Some(dir.to_string_lossy().into_owned());
        if let Some(form) = new_pane::form(kind, template, dir) {
            self.chrome.open(form);
        } else if let Err(error) = self.add_pane(spec) {
            self.chrome.report(Level::Error, error);
        }
    }

    /// Opens the pane that the form describes. If that fails, the form stays open and shows the error.
    fn submit_pane_form(&mut self) {
        let spec = self.chrome.top_as::<PaneForm>().map(|form| form.spec());
        let Some((spec, form)) = spec.zip(self.chrome.pop()) else {
            return;
        };
        if let Err(error) = self.add_pane(spec).map_err(|error| error.to_string()) {
            self.chrome.list(Level::Warn, &error);
            self.chrome.open(form);
            if let Some(form) = self.chrome.top_as::<PaneForm>() {
                form.set_error(error);
            }
        }
    }

    /// Handles the events of the search overlay, and closes it when the user is done.
    pub(super) fn poll_search(&mut self) {
        let Some((events, is_done)) = self.chrome.top_as().map(SearchOverlay::poll) else {
            return;
        };
        self.chrome.touch();
        if is_done {
            self.chrome.pop();
            self.touch_all();
        }
        if let Some(focused) = self.model.focused() {
            events.into_iter().for_each(|event| self.on_pane_event(focused, event));
        }
    }

    pub(super) fn console_op(&mut self, op: &ConsoleOp, pane: PaneId) -> Result<String> {
        match op {
            ConsoleOp::Timeline(filter) => self.open_timeline(filter, |_| {})?,
            ConsoleOp::Around => {
                self.show_around(self.panes.pane(pane).and_then(|pane| pane.row_list().selected_time()))?
            }
            ConsoleOp::GoToAlert => self.show_around(Some(self.records.alert_time(&self.settings)?))?,
            ConsoleOp::Time(text) => self.records.set_time(text)?,
            ConsoleOp::TimeMenu => self.chrome.open(Purpose::Offer.with(pickers::TimeMenu)),
            ConsoleOp::TimePrompt => self
                .chrome
                .open(prompts::text("time (12:03:41, 5m, A..B, live): ", ConsoleOp::Time)),
            ConsoleOp::Back => {
                let pane = self.records.go_back(&self.panes)?;
                self.perform(None, Action::FocusPane(pane).into())?;
            }
            ConsoleOp::NotePrompt => self.chrome.open(prompts::text("note: ", ConsoleOp::Note)),
            ConsoleOp::Note(text) => self.event_loop.set_task(self.records.note(text)?),
            ConsoleOp::Export { path, from, to } => {
                let path = record::export_path(path, &self.settings)?;
                let range = (from.as_deref(), to.as_deref());
                self.records.force_keyframes();
                self.record(&mut Timeout::default());
                let (model, panes) = (&self.model, &self.panes);
                let task = self.records.export(pane, path, range, model, panes, &self.settings)?;
                self.event_loop.set_task(task);
            }
            ConsoleOp::ToggleRecording => {
                if let Some(is_recorded) = self.records.toggle(pane) {
                    self.panes.set_recorded(pane, is_recorded, &mut self.model);
                }
            }
            ConsoleOp::Add(rule) => {
                let (model, chrome) = (&mut self.model, &mut self.chrome);
                self.records
                    .add_rule(rule.clone(), pane, model, &self.panes, &self.settings, chrome)?;
            }
            ConsoleOp::RemovePipe(number) => self.remove_rule(&self.records.pipe_settings(number)?),
            ConsoleOp::RemoveAlert(name) => self.remove_rule(&self.records.alert_settings(name)?),
            ConsoleOp::Pipes => self.chrome.open(self.records.board(&self.settings)),
            ConsoleOp::PipePicker => {
                let title = format!("pipe {} to", self.records.source_of(pane));
                self.chrome
                    .open(pickers::offer(&title, self.records.pipe_offers(pane, &self.panes)));
            }
            ConsoleOp::Status => return Ok(format!("{}\n", self.records.console_status())),
            ConsoleOp::Filter(text) => self.filter_pane(pane, text)?,
            ConsoleOp::SaveView(name) => {
                let timeline = self.chrome.top_as::<Timeline>();
                let filter = timeline.map(|timeline| timeline.filter().to_owned());
                let filter = filter.or_else(|| self.panes.pane(pane)?.row_list().current_filter());
                self.event_loop
                    .set_task(record::save_view(filter, name, &self.settings)?);
            }
            ConsoleOp::ViewPicker => self.chrome.open(pickers::saved_views(&self.settings)?),
            ConsoleOp::TourNext => self.chrome.request_tip(self.settings.keymap(), self.settings.fronts()),
            ConsoleOp::TourSkip => self.chrome.skip_tour(),
        }
        self.chrome.touch();
        Ok(String::new())
    }

    fn remove_rule(&mut self, settings: &qd_bus::Settings) {
        self.model.rules_mut().retain(|rule| rule.settings != *settings);
        self.sync_rules();
    }

    /// Filters the timeline if that is open, else a pane's rows, else the pane's records in the timeline.
    fn filter_pane(&mut self, id: PaneId, text: &str) -> Result<()> {
        if let Some(timeline) = self.chrome.top_as::<Timeline>() {
            return Ok(timeline.set_filter(text).map_err(|e| e.render(text))?);
        }
        let filter = self.panes.pane(id).and_then(|pane| pane.row_list().current_filter());
        if filter.is_some() {
            return self.call_pane(id, |pane| pane.row_list_mut().apply_filter(text));
        }
        let own = Query::source_term(self.records.source_of(id));
        let filter = if qd_core::filter::has_alternatives(text) {
            format!("{own} ({text})")
        } else {
            format!("{own} {text}")
        };
        self.open_timeline(&filter, |_| {})
    }

    /// Returns whether the current client sees a pane's recorded screen.
    pub(super) fn is_rewound(&self, id: PaneId) -> bool {
        self.records.is_rewound(id, self.clients.current(), &self.model)
    }

    /// Handles a change of the time cursor, which any pane may have moved.
    pub(super) fn notice_time(&mut self) {
        let viewer = self.clients.current();
        if self.records.notice_time(viewer, &self.model, &self.panes) {
            self.touch_all();
        }
    }

    /// Loads the recorded screens of visible panes. Returns the next deadline.
    pub(super) fn follow_time(&mut self, now: Instant) -> Option<Instant> {
        self.records.release_cursor(&self.clients);
        self.notice_time();
        if let Some((at, load)) = self.records.load_stills(|id| self.clients.shows(id, &self.model)) {
            self.in_background(load, move |session, played| {
                session.records.show_stills(at, played, &mut session.model);
                session.touch_all();
            });
        }
        self.records.tick(now, &mut self.chrome)
    }

    pub(super) fn open_timeline(&mut self, filter: &str, prepare: impl FnOnce(&mut Timeline)) -> Result<()> {
        let post = self.event_loop.poster();
        let redraw = Arc::new(move || post(Box::new(|session| session.chrome.touch())));
        self.records
            .open_timeline(filter, redraw, &self.model, &mut self.chrome, prepare)
    }

    fn show_around(&mut self, at: Option<Timestamp>) -> Result<()> {
        self.open_timeline("", self.records.around(at, &self.model, &self.panes))
    }

    fn poll_timeline(&mut self, client: u32) {
        for request in self.chrome.top_as().map(Timeline::requests).unwrap_or_default() {
            match request {
                TimelineRequest::Reveal(record) => {
                    let result = self.reveal(&record);
                    self.chrome.check(result);
                }
                TimelineRequest::Range => self.records.toggle_range(),
                TimelineRequest::Export => self.chrome.open(prompts::begun_command("export incident.qdb")),
                TimelineRequest::SaveView => self
                    .chrome
                    .open(prompts::text("save the filter as: ", ConsoleOp::SaveView)),
                TimelineRequest::Do(op) => self.run_actions(client, &[op.into()]),
            }
        }
    }

    /// Goes to the tab of the service that an incident harms, or else to its finding.
    pub(super) fn go_to_incident(&mut self) -> Result<()> {
        match self.records.visit_incident(&self.model, &self.settings)? {
            IncidentTarget::OpenTab(pane) => drop(self.perform(None, Action::FocusPane(pane).into())?),
            IncidentTarget::NewTab { reporter, name, spec } => {
                let (name, spec) = (Some(name), Some(spec));
                self.perform_for_pane(reporter, Action::NewTab { name, cwd: None, spec });
            }
            IncidentTarget::Finding(pane, record) => {
                self.perform(None, Action::FocusPane(pane).into())?;
                self.call_pane(pane, |pane| pane.row_list_mut().reveal(&record))?;
            }
        }
        self.records.finish_incident_visit(&self.model);
        Ok(())
    }

    /// Closes the timeline, and shows a record in its pane.
    fn reveal(&mut self, record: &Record) -> Result<()> {
        self.chrome.pop();
        let Some(id) = self.records.go_to_record(record, &self.panes)? else {
            return Ok(());
        };
        self.perform(None, Action::FocusPane(id).into())?;
        self.call_pane(id, |pane| pane.row_list_mut().reveal(record))
    }

    /// Writes the report and the bundle to a command's directory. After a key they go to the home directory, since the
    /// shell may be in one that a server reads or publishes.
    pub(super) fn write_report(&mut self, screens: BundleScreens) -> Result<()> {
        let is_command = self.clients.requester().is_some();
        let preferred = if is_command {
            Some(self.panes.caller_dir(&self.model, &self.settings).into())
        } else {
            std::env::home_dir()
        };
        self.records.force_keyframes();
        self.record(&mut Timeout::default());
        let task = self
            .records
            .report(preferred, screens, &self.model, &self.panes, &self.settings)?;
        if is_command {
            self.event_loop.set_task(Box::new(move || task()?.into_output()));
            return Ok(());
        }
        self.chrome.set_recovery_notice(None);
        if let Some(dialog) = self.model.focused().filter(|id| is_finished_dialog(*id, &self.model)) {
            let effects = self.model.remove_pane(dialog);
            self.run_effects(effects);
        }
        self.chrome.report(Level::Info, "writing the report and the bundle");
        self.in_background(task, move |session, result| {
            session.chrome.open(match result {
                Ok(written) => viewers::report(&written.files, screens, &written.page.unwrap_or_default()),
                Err(error) => viewers::output(&SessionOp::Report(screens).into(), &error.to_string()),
            });
            session.touch_all();
        });
        Ok(())
    }
}
