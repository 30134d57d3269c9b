//! The pane's keys and their effects.

use std::sync::{Arc, mpsc};

use qd_kit::{ActionSpec, Confirm, View};
use qd_mux::{OnExit, PaneSpec};
use qd_os::text::escape_line;
use qd_pane::{
    change::Change as RecordedChange,
    choice::cover,
    view::{new_tab, pane_spec},
};
use qd_vm_external::{Change, Guest, Operation, State};

use super::{Context, GuestsView, Item, describe, forms::ChangeForm, worker::ConsoleRelay};

#[derive(Clone)]
pub(super) enum Action {
    Open,
    Log(Option<String>),
    Rescan,
    Submit,
    Ask(Operation),
    OpenForm(ChangeForm),
    SubmitChange(ChangeForm, Arc<Guest>),
    Perform(Change, Arc<Guest>),
}

const NO_GUEST: &str = "no guest is selected";

pub(super) fn selected_guest(cx: &Context) -> Option<&Arc<Guest>> {
    match cx.selected()? {
        Item::Guest(guest) => Some(guest),
        Item::Target(_) => None,
    }
}

pub(super) fn specs(cx: &Context) -> Vec<ActionSpec<Action>> {
    let guest = selected_guest(cx);
    let change = |keys, label: &'static str, operation| {
        let refusal = guest.map_or(Some(NO_GUEST.to_owned()), |it| it.refusal(operation));
        ActionSpec::new(keys, label, Action::Ask(operation)).disabled(refusal)
    };
    let form = |keys, kind: ChangeForm| {
        let refusal = guest.map_or(Some(NO_GUEST.to_owned()), |it| kind.refusal(it));
        ActionSpec::new(keys, kind.label(), Action::OpenForm(kind)).disabled(refusal)
    };
    let log = |keys, label: &'static str, path: Option<String>, reason| {
        ActionSpec::new(keys, label, Action::Log(path.clone()))
            .require(guest.is_some(), NO_GUEST)
            .require(path.is_some(), reason)
    };
    let open = match guest {
        Some(_) => ActionSpec::new("Enter", "open the serial console", Action::Open).hint("console"),
        None => ActionSpec::new("Enter", "use the selected row", Action::Open).hint("open"),
    };
    let manager_log = guest.and_then(|it| it.manager_log.clone());
    let any_log = guest.and_then(|it| it.console_log.clone()).or(manager_log.clone());
    let is_paused = guest.is_some_and(|it| matches!(it.state, State::Paused | State::Suspended));
    let (pause_key, resume_key) = if is_paused { ("", "P") } else { ("P", "") };
    let (pause, resume) = (
        change(pause_key, "pause", Operation::Pause),
        change(resume_key, "resume", Operation::Resume),
    );
    let [toggle, opposite] = if is_paused {
        [resume.hint("resume"), pause]
    } else {
        [pause.hint("pause"), resume]
    };
    vec![
        open.require(cx.selected().is_some(), "no row is selected"),
        log(
            "l",
            "show the console log, or else the manager's",
            any_log,
            guest.map_or(NO_GUEST, |it| describe::missing_log(it)),
        )
        .hint("logs"),
        log(
            "L",
            "show the log of QEMU or Firecracker",
            manager_log,
            "it has no such log",
        ),
        change("U", "start", Operation::Start).hint("start"),
        toggle,
        opposite,
        change("H", "shut down", Operation::ShutDown).hint("shut down"),
        change("B", "reboot", Operation::Reboot),
        change("R", "reset", Operation::Reset),
        change("D", "force off (destroy)", Operation::ForceOff),
        form("W", ChangeForm::Snapshot),
        form("Z", ChangeForm::Revert),
        form("", ChangeForm::Delete),
        form("M", ChangeForm::Memory),
        form("C", ChangeForm::Vcpus),
        if guest.is_some_and(|it| it.autostart == Some(true)) {
            change("A", "disable autostart", Operation::DisableAutostart)
        } else {
            change("A", "enable autostart", Operation::EnableAutostart)
        },
        ActionSpec::new("r", "scan this machine again", Action::Rescan),
    ]
}

pub(super) fn ask(change: Change, guest: Arc<Guest>, cx: &mut Context) -> Result<(), String> {
    change.refusal(&guest).map_or(Ok(()), Err)?;
    let mut confirm = Confirm::new(escape_line(&describe::question(&guest, &change)));
    if change.loses_data() {
        confirm = confirm.by_name(escape_line(&guest.name).trim());
    }
    cx.confirm(confirm, Action::Perform(change, guest));
    Ok(())
}

fn log_pane(path: &str) -> PaneSpec {
    pane_spec("logs", &[("path", path)])
}

impl GuestsView {
    pub(super) fn run(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::Open => match (cx.selected().cloned(), &self.chooser) {
                (Some(Item::Guest(guest)), _) => self.open_console(&guest, cx)?,
                (Some(Item::Target(target)), Some(chooser)) => chooser.launch(target.launch, Action::Submit, cx)?,
                _ => return Err("no row is selected".to_owned()),
            },
            Action::Log(path) => self.show_log(log_pane(&path.ok_or(NO_GUEST)?), cx),
            Action::Rescan => self.restart(cx)?,
            Action::Submit | Action::SubmitChange(..) => {}
            Action::Ask(operation) => {
                let guest = Arc::clone(selected_guest(cx).ok_or(NO_GUEST)?);
                ask(Change::Operation(operation), guest, cx)?;
            }
            Action::OpenForm(kind) => {
                let guest = Arc::clone(selected_guest(cx).ok_or(NO_GUEST)?);
                cx.form(kind.open(&guest), Action::SubmitChange(kind, guest));
            }
            Action::Perform(change, guest) => {
                let (sources, wake, name) = (self.sources.clone(), Arc::clone(&self.wake), escape_line(&guest.name));
                cx.info(format!("{} {name}\u{2026}", escape_line(&change.verb())));
                let (sender, outcome) = mpsc::channel();
                let (changes, verb) = (self.changes.clone(), escape_line(&change.verb()));
                let word = match change {
                    Change::Operation(Operation::ShutDown) => "shutdown",
                    Change::Operation(Operation::ForceOff) => "destroy",
                    Change::Operation(Operation::Reboot | Operation::Reset) => "restart",
                    _ => verb.split(' ').next().unwrap_or_default(),
                };
                let record = RecordedChange::new(format!("guest:{name}"), word, format!("{verb} the guest {name}"));
                let work = move || {
                    let result = sources.perform(&guest, &change);
                    changes.record(&record, &result);
                    let _pane_has_closed = sender.send(match result {
                        Ok(()) => Ok(format!("{name}: {}", escape_line(&change.outcome()))),
                        Err(error) => Err(escape_line(&describe::failure(&change.verb(), &guest.name, &error))),
                    });
                    wake();
                };
                std::thread::Builder::new()
                    .spawn(work)
                    .map_err(|error| format!("cannot start a thread: {error}"))?;
                self.pending.push(outcome);
            }
        }
        Ok(())
    }

    /// Opens a log so that Esc returns here. The session does that for a cover only over a choice.
    fn show_log(&self, spec: PaneSpec, cx: &mut Context) {
        cx.emit(if self.chooser.is_some() {
            cover(spec)
        } else {
            new_tab("guest log".to_owned(), spec)
        });
    }

    fn open_console(&mut self, guest: &Guest, cx: &mut Context) -> Result<(), String> {
        let name = escape_line(&guest.name);
        if let Some(reason) = guest.missing_console() {
            let start = if guest.state == State::ShutOff {
                "; U starts it"
            } else {
                ""
            };
            let message = escape_line(&format!("{}: {reason}{start}", guest.name));
            let mut spec = log_pane(guest.console_log.as_ref().ok_or(&message)?);
            spec.name = Some(format!("{name} has no console \u{b7} its console log"));
            self.show_log(spec, cx);
            cx.info(message);
            return Ok(());
        }
        // A saved session may run this again, when the name belongs to another guest.
        let mut command = vec![
            qd_pane::executable(),
            "vm".into(),
            "console".into(),
            guest.run_id(),
            format!("--pane-for={name}"),
        ];
        if self.sources.uses_root_for(guest) {
            let sockets = self
                .sources
                .sockets
                .as_ref()
                .ok_or("the session has no directory for sockets")?;
            let dir = sockets.clone();
            let start = || qd_os::blocking::run(sockets, move || ConsoleRelay::start(&dir));
            let relay = self.relay.take().map_or_else(start, Ok);
            let relay = self
                .relay
                .insert(relay.map_err(|error| format!("cannot relay the console: {error}"))?);
            command.push(format!("--relay={}", relay.path.display()));
        }
        let mut spec = PaneSpec::command(command);
        spec.name = Some(format!("console {name} \u{b7} Ctrl-] leaves"));
        spec.on_exit = OnExit::Close;
        cx.emit(cover(spec));
        Ok(())
    }
}
