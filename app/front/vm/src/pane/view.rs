//! The pane's tabs, rows and details.

use qd_core::{Bytes, Handle, filter::FieldType};
use qd_kit::{
    ActionSpec, BodyHooks, Canvas, Column, Cursor, Detail, DialogHooks, Focus, Form, Row, RowHooks, Scroll, Tab, View,
    ViewHooks, field, format, line,
    verbs::{SelectedService, ServiceVerb},
};
use qd_mux::Mode;
use qd_tty::{InputEvent, Key, Rect};
use qd_ui::Role;
use qd_vm_host::{Command, VmAction, VmStatus, snapshots::SnapshotInfo};

use super::{
    CONSOLE, Context, MACHINES, SNAPSHOTS, VmView,
    actions::{API_SECTION, Action, NO_SNAPSHOTS, SECTIONS},
    form,
    launch::LaunchRequest,
    problems, stats,
};

const MACHINE_COLUMNS: &[Column] = &[
    Column::new("name", 14, FieldType::Keyword, "VM name"),
    Column::new("state", 12, FieldType::Keyword, "lifecycle state").values(&[
        "not started",
        "running",
        "paused",
        "ended",
        "crashed",
        "refused",
        "panicked",
        "disk full",
    ]),
    Column::new("uptime", 8, FieldType::Duration, "time since the start"),
    Column::new("vcpus", 6, FieldType::Number, "number of vCPUs"),
    Column::new("memory", 9, FieldType::Bytes, "guest memory"),
    Column::new(
        "reason",
        26,
        FieldType::Text,
        "its problem, why it stopped, or why it is emulated",
    ),
];
const SNAPSHOT_COLUMNS: &[Column] = &[
    Column::new("name", 20, FieldType::Keyword, "snapshot name"),
    Column::new("vm", 16, FieldType::Keyword, "the machine it was taken of"),
    Column::new("taken", 9, FieldType::Text, "time of day"),
    Column::new("size", 10, FieldType::Bytes, "size on disk"),
];
const TABS: &[Tab] = &[
    Tab::custom("console"),
    Tab::table("machines", MACHINE_COLUMNS).panel(),
    Tab::table("snapshots", SNAPSHOT_COLUMNS).panel(),
];
/// Snapshots with more ancestors are not indented further.
const MAX_INDENT: usize = 12;

fn machine_row(machine: &VmStatus, current: &str) -> Row<String> {
    let (id, state, view) = (machine.instance.id(), machine.instance.life(), &machine.view);
    let (label, role) = problems::state_label(&machine.instance);
    let problem = machine.instance.problem().map(|problem| problem.to_string());
    let mut row = Row::new(id, id.to_owned())
        .text(id)
        .text(label)
        .accent(role)
        .value(view.uptime.filter(|_| state.is_alive()), stats::uptime)
        .count(u64::from(view.vcpus))
        .bytes(view.mem_mib.saturating_mul(1 << 20))
        .text(
            problem
                .or_else(|| state.reason())
                .or_else(|| machine.instance.emulation())
                .unwrap_or_default(),
        );
    row.is_marked = id == current;
    row
}

fn snapshot_row(snapshot: &SnapshotInfo) -> Row<String> {
    let (name, at) = (snapshot.name.as_str(), stats::timestamp(snapshot.at));
    let mut row = Row::new(name, name.to_owned())
        .cell("  ".repeat(snapshot.depth.min(MAX_INDENT)) + name, name)
        .text(&snapshot.vm)
        .text(format::clock(at))
        .bytes(snapshot.bytes);
    row.time = Some(at);
    row
}

fn snapshot_detail(snapshot: &SnapshotInfo) -> Detail {
    let taken = stats::timestamp(snapshot.at).date_time(&qd_kit::now().zone);
    let lines = vec![
        field("vm", &snapshot.vm),
        field("parent", snapshot.parent.as_deref().unwrap_or("-")),
        field("taken", taken),
        field("size", Bytes(snapshot.bytes).to_string()),
    ];
    Detail::new(&snapshot.name, lines)
}

impl View for VmView {
    /// The name of a machine or a snapshot.
    type Item = String;
    type Action = Action;
    const KIND: &'static str = "vm";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().dialog().body();

    fn title(&self, _: &Context) -> String {
        let label = self.emulation(&self.current).map_or("", |_| " (emulated)");
        format!("vm \u{25b8} {}{label}", self.current)
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        self.action_specs(cx)
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        Ok(self.run(action, cx)?)
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn restart(&mut self, _: &mut Context) -> Result<(), String> {
        if self.handle.state().failure().is_some() {
            self.handle.restart();
            return Ok(());
        }
        Ok(self.send(Command::Tell(self.current.clone(), VmAction::Restart))?)
    }

    fn update(&mut self, cx: &mut Context) {
        self.poll(cx);
        if self.sidebar_width() > 0 || cx.tab() != CONSOLE || cx.is_detail_open() {
            let next = self.refresh_stats();
            if self.is_alive() || cx.tab() == MACHINES && self.consoles.keys().any(|id| self.state(id).is_alive()) {
                cx.redraw_in(next);
            }
        }
    }

    fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        let id = Some(self.target(cx)).filter(|id| cx.tab() != SNAPSHOTS && self.consoles.contains_key(*id))?;
        let mut selected = crate::guests::guest_service(&format!("qd:{id}"), id).without(ServiceVerb::Logs);
        // On KVM it is a thread of this session, and so is no service on a map.
        if self.emulation(id).is_none() {
            selected = selected.without(ServiceVerb::OpenTab);
        }
        Some(selected.with_own_key(ServiceVerb::Restart, "r"))
    }

    fn back(&mut self, cx: &mut Context) -> bool {
        self.scroll_body(Scroll::Bottom, cx);
        false
    }

    fn rows(&self, tab: usize) -> Vec<Row<String>> {
        if tab == MACHINES {
            let row = |machine| machine_row(machine, &self.current);
            return self.status.machines.iter().map(row).collect();
        }
        self.status.snapshots.iter().map(snapshot_row).collect()
    }

    fn empty_text(&self, tab: usize) -> String {
        match tab {
            SNAPSHOTS if self.emulation(&self.current).is_some() => NO_SNAPSHOTS.to_owned(),
            SNAPSHOTS => "no snapshots yet; W takes one of a running machine".to_owned(),
            _ => "no machines; + creates one".to_owned(),
        }
    }

    fn detail(&self, _: u16, cx: &Context) -> Option<Detail> {
        if cx.tab() == SNAPSHOTS {
            return self.selected_snapshot(cx).map(snapshot_detail);
        }
        let (machine, rates) = self.machine(self.target(cx))?;
        let lines = match cx.detail.section {
            API_SECTION if machine.view.calls.is_empty() => vec![line("no API requests yet", Role::TextDim)],
            API_SECTION => machine.view.calls.iter().rev().map(stats::request_line).collect(),
            _ => stats::lines(machine, rates),
        };
        Some(Detail {
            sections: SECTIONS,
            ..Detail::new(machine.instance.id(), lines)
        })
    }

    fn status(&self, _: &Context) -> String {
        let copy_mode = self.console().and_then(|console| console.view.status());
        copy_mode.unwrap_or_else(|| self.state_label().to_owned())
    }

    fn summary(&self, _: &Context) -> Option<qd_kit::Line> {
        None
    }
}

impl RowHooks for VmView {
    fn is_sortable(&self, tab: usize) -> bool {
        tab == MACHINES
    }
}

impl DialogHooks for VmView {
    fn submit_form(&mut self, action: &Action, form: &Form, _: &mut Context) -> Result<(), String> {
        let Action::Save(replaced) = action else { return Ok(()) };
        let (spec, config) = form::parse(form, &self.base_dir)?;
        let id = spec.id.clone();
        if self.consoles.contains_key(&id) && replaced.as_ref() != Some(&id) {
            return Err(format!("VM {id} already exists: choose another name"));
        }
        // Failing to store the values only loses the next form's defaults.
        drop(form::save(form, &self.state_dir));
        let replaced = replaced.clone();
        Ok(self.launch(LaunchRequest { spec, config, replaced })?)
    }
}

impl BodyHooks for VmView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context) -> Cursor {
        if self.console().is_some()
            && std::mem::take(&mut self.starts_when_shown)
            && self.state(&self.current) == qd_vm_host::LifecycleState::New
            && let Err(error) = self.send(Command::Tell(self.current.clone(), VmAction::Start))
        {
            cx.error(error);
        }
        self.draw(canvas, area, focus, cx)
    }

    fn scroll_body(&mut self, scroll: Scroll, _: &mut Context) {
        let Some(vt) = self.console_mut().map(|console| &mut console.vt) else {
            return;
        };
        match scroll {
            Scroll::Top => vt.scroll_to_top(),
            Scroll::Bottom => vt.scroll_to_bottom(),
            _ => vt.scroll_by(-scroll.rows(vt.size().rows)),
        }
    }

    fn body_input(&mut self, event: &InputEvent, _: &mut Context) -> bool {
        // Enter belongs to the panels. At a stopped guest's prompt it would only show an error.
        self.console_mut().is_some_and(|console| console.input(event))
            || matches!(event, InputEvent::Key(key) if key.key == Key::Enter)
    }

    fn body_mode(&self) -> Mode {
        if self.is_alive() { Mode::Raw } else { Mode::Nav }
    }
}
