//! The operations on machines and snapshots.

use qd_kit::{ActionSpec, Confirm};
use qd_pane::{Refused, change::Change};
use qd_vm_host::{Command, LifecycleState, VmAction, snapshots::SnapshotInfo};

use super::{CONSOLE, Context, MACHINES, SNAPSHOTS, VmView, form};

pub(super) const SECTIONS: &[&str] = &["state", "api"];
pub(super) const NO_SNAPSHOTS: &str = "an emulated guest has no snapshots; they need KVM";
const STATE_SECTION: usize = 0;
pub(super) const API_SECTION: usize = 1;

#[derive(Debug, Clone)]
pub(super) enum Action {
    /// An operation on the target machine, confirmed first if it would kill a guest.
    Machine(VmAction),
    ConfirmedMachine(String, VmAction),
    /// An operation on the selected snapshot, confirmed first if something would be lost.
    Snapshot(SnapshotAction),
    ConfirmedSnapshot(String, SnapshotAction),
    Details(usize),
    ListMachines,
    ListSnapshots,
    ShowConsole,
    TypeSize,
    ToggleSidebar,
    New,
    Edit,
    /// Submits the form, replacing the named machine.
    Save(Option<String>),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum SnapshotAction {
    Clone,
    Restore,
    Diff,
    Delete,
}

impl VmView {
    pub(super) fn selected_snapshot(&self, cx: &Context) -> Option<&SnapshotInfo> {
        let name = cx.selected().filter(|_| cx.tab() == SNAPSHOTS)?;
        self.status.snapshots.iter().find(|snapshot| snapshot.name == *name)
    }

    pub(super) fn action_specs(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let (id, tab) = (self.target(cx), cx.tab());
        let state = self.state(id);
        let is_alive = state.is_alive();
        let spec = |keys, label: &'static str, action| ActionSpec::new(keys, label, action);
        let machine = |keys, label, action| spec(keys, label, Action::Machine(action));
        let running = |spec: ActionSpec<Action>| spec.require(is_alive, "the machine is not running");
        let is_native = self.emulation(id).is_none();
        let has_snapshot = self.selected_snapshot(cx).is_some();
        let snapshot = |keys, label, action| {
            spec(keys, label, Action::Snapshot(action)).require(has_snapshot, "no snapshot is selected; x lists them")
        };
        let hint_in =
            |tabs: &[usize], hint, spec: ActionSpec<Action>| if tabs.contains(&tab) { spec.hint(hint) } else { spec };
        let (pause, pause_action) = if state == LifecycleState::Paused {
            ("resume", VmAction::Resume)
        } else {
            ("pause", VmAction::Pause)
        };
        let restart = if is_alive { "restart" } else { "start" };
        let describe = spec("d", "describe: state and metrics", Action::Details(STATE_SECTION));
        let list = spec("M", "list the machines", Action::ListMachines);
        let create = spec("+", "create a machine\u{2026}", Action::New);
        let kill = running(machine("D", "kill", VmAction::Kill)).require(tab != SNAPSHOTS, "the snapshot tree is open");
        vec![
            spec("Enter", "show the selected machine's console", Action::ShowConsole)
                .hint("console")
                .require(tab == MACHINES, "no machine is selected; M lists them"),
            hint_in(&[CONSOLE, MACHINES], pause, running(machine("P", pause, pause_action))),
            hint_in(&[CONSOLE, MACHINES], restart, machine("r", restart, VmAction::Restart)),
            hint_in(&[CONSOLE], "describe", describe),
            spec("l", "show the API log", Action::Details(API_SECTION)),
            hint_in(&[CONSOLE], "machines", list),
            running(machine("W", "take a snapshot", VmAction::Snapshot)).require(is_native, NO_SNAPSHOTS),
            spec("x", "show the snapshot tree", Action::ListSnapshots),
            hint_in(&[CONSOLE, MACHINES], "new", create),
            spec("e", "edit and restart\u{2026}", Action::Edit).require(
                self.configs.contains_key(id),
                "it is configured elsewhere; r reloads its file",
            ),
            running(spec("", "type `stty` with this pane's size", Action::TypeSize)),
            spec("", "show or hide the sidebar", Action::ToggleSidebar),
            running(machine("", "press Ctrl-Alt-Del", VmAction::CtrlAltDel)),
            running(machine("", "shut down", VmAction::Stop)),
            hint_in(&[MACHINES], "kill", kill),
            machine("", "remove from the list", VmAction::Remove)
                .require(!is_alive, "the machine is running; kill it first")
                .require(self.consoles.len() > 1, "it is the only machine"),
            snapshot("Enter", "clone the snapshot", SnapshotAction::Clone)
                .hint("clone")
                .require(is_native, NO_SNAPSHOTS),
            snapshot("u", "restore the snapshot", SnapshotAction::Restore)
                .hint("restore")
                .require(is_native, NO_SNAPSHOTS),
            snapshot("=", "compare the snapshot with its parent", SnapshotAction::Diff).hint("diff"),
            snapshot("D", "delete the snapshot", SnapshotAction::Delete).hint("delete"),
        ]
    }

    pub(super) fn run(&mut self, action: Action, cx: &mut Context) -> Result<(), Refused> {
        let id = self.target(cx).to_owned();
        match action {
            Action::Machine(action) => {
                if action == VmAction::Restart
                    && self.consoles.is_empty()
                    && let Some(preparation) = &self.preparation
                {
                    return self.launch(preparation.request.clone());
                }
                let loss = self.loss(&id);
                let confirm = match action {
                    VmAction::Kill => Some(Confirm::new(format!("kill {id}?{loss}")).by_name(&id)),
                    VmAction::Restart if self.state(&id).is_alive() => {
                        Some(Confirm::new(format!("kill and restart {id}?{loss}")))
                    }
                    VmAction::Stop if !loss.is_empty() => Some(Confirm::new(format!("shut down {id}?{loss}"))),
                    _ => None,
                };
                return self.run_confirmed(confirm, Action::ConfirmedMachine(id, action), cx);
            }
            Action::ConfirmedMachine(id, action) => {
                cx.close_detail();
                return self.send(Command::Tell(id, action));
            }
            Action::Snapshot(action) => {
                let SnapshotInfo { name, vm, .. } = self.selected_snapshot(cx).ok_or("no snapshot is selected")?;
                let question = match action {
                    SnapshotAction::Delete => Some(format!("delete the snapshot {name}?")),
                    SnapshotAction::Restore if self.state(vm).is_alive() => Some(format!(
                        "kill {vm} and restore {name} on temporary drives?{}",
                        self.loss(vm)
                    )),
                    _ => None,
                };
                let action = Action::ConfirmedSnapshot(name.clone(), action);
                return self.run_confirmed(question.map(Confirm::new), action, cx);
            }
            Action::ConfirmedSnapshot(name, action) => {
                return self.send(match action {
                    SnapshotAction::Clone => Command::Clone(name),
                    SnapshotAction::Restore => Command::Restore(name),
                    SnapshotAction::Diff => Command::Diff(name),
                    SnapshotAction::Delete => Command::Forget(name),
                });
            }
            Action::Details(section) if cx.is_detail_open() && cx.detail.section == section => cx.close_detail(),
            Action::Details(section) => {
                if section == API_SECTION && cx.tab() == SNAPSHOTS {
                    cx.close_panel();
                }
                cx.detail.section = section;
                cx.focus_detail();
            }
            Action::ListMachines => show_panel(MACHINES, Some(&self.current), cx),
            Action::ListSnapshots => show_panel(SNAPSHOTS, self.status.snapshots.last().map(|last| &last.name), cx),
            Action::ShowConsole => {
                self.current = id;
                cx.close_detail();
                cx.close_panel();
            }
            Action::TypeSize => {
                let size = self.console_size();
                if let Some(console) = self.consoles.get(&id) {
                    let command = format!("stty rows {} cols {}\r", size.rows, size.cols);
                    console.instance.input(command.as_bytes());
                }
            }
            Action::ToggleSidebar => self.is_sidebar_enabled ^= true,
            Action::New => cx.form(form::new(&self.base_dir, &self.state_dir), Action::Save(None)),
            Action::Edit => {
                if let Some(config) = self.configs.get(&id) {
                    cx.form(form::edit(&self.base_dir, &id, config), Action::Save(Some(id)));
                }
            }
            Action::Save(_) => {}
        }
        Ok(())
    }

    /// Returns the sentence that a question adds if ending this machine loses stored data.
    fn loss(&self, id: &str) -> &'static str {
        if self
            .consoles
            .get(id)
            .is_some_and(|it| it.instance.has_temporary_drives())
        {
            " Its drives are temporary: writes since its last snapshot will be lost."
        } else {
            ""
        }
    }

    /// Runs an action at once, or after the user has confirmed the question.
    fn run_confirmed(&mut self, confirm: Option<Confirm>, action: Action, cx: &mut Context) -> Result<(), Refused> {
        let Some(confirm) = confirm else {
            return self.run(action, cx);
        };
        cx.confirm(confirm, action);
        Ok(())
    }
}

/// Returns the record of a command that changes an existing machine.
pub(super) fn change_of(command: &Command) -> Option<Change> {
    let (id, verb) = match command {
        Command::Tell(id, VmAction::Pause) => (id, "pause"),
        Command::Tell(id, VmAction::Resume) => (id, "resume"),
        Command::Tell(id, VmAction::CtrlAltDel) => (id, "reboot"),
        Command::Tell(id, VmAction::Stop) => (id, "stop"),
        Command::Tell(id, VmAction::Kill) => (id, "kill"),
        Command::Tell(id, VmAction::Restart) => (id, "restart"),
        Command::Tell(id, VmAction::Remove) => (id, "remove"),
        Command::Replace(id, _) => (id, "reconfigure"),
        Command::Restore(snapshot) => {
            return Some(Change::new(
                format!("snapshot {snapshot}"),
                "restore",
                format!("restore the snapshot {snapshot}"),
            ));
        }
        _ => return None,
    };
    Some(Change::new(
        format!("guest:{id}"),
        verb,
        format!("{verb} the guest {id}"),
    ))
}

fn show_panel(panel: usize, selected: Option<&String>, cx: &mut Context) {
    cx.close_detail();
    cx.show_tab(panel);
    if let Some(key) = selected {
        cx.select(key);
    }
}
