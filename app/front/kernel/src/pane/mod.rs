//! The kernel pane: the log of this machine, a file or a VM, with its reports and modules.

mod detail;
mod rows;

use std::{sync::Arc, time::Duration};

use qd_core::{Filter, Handle, Policy, Record, Timestamp};
use qd_kernel::{Entry, EntryBuffer, KernelEngine, KernelStatus, Snapshot, Source};
use qd_kit::{
    ActionSpec, Choice, Context, Detail, Field, FieldKind, FilterHooks, FilterPrompt, InputError, Line, OverviewHooks,
    Row, RowHooks, RowSource, Tab, TimeHooks, View, ViewHooks, format, guard::Access, line,
};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneEvent, PaneKind, PaneTemplate, Refused, RootViewHooks, SessionHooks, SessionLinks, TimeMode,
    base_dir, option,
    view::{EngineGuard, no_match_text},
};
use qd_ui::Role;

use rows::{EntryList, Item};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("kernel", "the kernel's log, reports, taint flags and modules", open);
    kind.options = Some(&["file", "vm"]);
    kind.templates = &[PaneTemplate {
        name: "kernel",
        description: "show the kernel's log with oops, OOM and panic reports",
        fields: &[
            Field::new(
                "file",
                FieldKind::Path,
                "Saved dmesg, syslog, journal or console output, for example /var/log/kern.log (default: this machine)",
            ),
            Field::new(
                "vm",
                FieldKind::Text,
                "Name of a running VM, to read its console instead",
            ),
        ],
    }];
    kind.time_mode = TimeMode::Follows;
    kind.uses_root_view = true;
    kind.shows_root_logs = true;
    kind
};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

const LOG: usize = 0;
const REPORTS: usize = 1;
const MODULES: usize = 2;
const TABS: &[Tab] = &[
    Tab::table("Log", rows::LOG_COLUMNS).following(),
    Tab::table("Reports", rows::REPORT_COLUMNS).following(),
    Tab::table("Modules", rows::MODULE_COLUMNS),
];

struct KernelView {
    handle: EngineGuard<KernelEngine>,
    source: Source,
    snapshot: Arc<Snapshot>,
    /// The rows of the tabs `LOG` and `REPORTS`.
    lists: [EntryList; 2],
    /// The tab whose selection was last moved to the time cursor.
    positioned_tab: Option<usize>,
    version: u64,
}

#[derive(Clone)]
enum Action {
    ShowStatus,
    ShowInLog,
    Copy,
    Reload,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let source = match (option(spec, "file"), option(spec, "vm"), &context.session.sockets) {
        (Some(_), Some(_), _) => return Err(Refused("a kernel pane takes `file` or `vm`, not both".to_owned())),
        (Some(file), None, _) => Source::from_path(base_dir(spec).join(file)),
        (None, Some(name), Some(sockets)) => Source::Vm {
            name: name.to_owned(),
            socket_dir: sockets.join("vm"),
        },
        (None, Some(name), None) => return Err(Refused(format!("VM {name} not found: the session has no sockets"))),
        (None, None, _) => Source::Host,
    };
    let view = KernelView {
        handle: EngineGuard::start(context, source.clone(), Policy::default(), SHUTDOWN_TIMEOUT)?,
        source,
        snapshot: Arc::default(),
        lists: [EntryList::default(), EntryList::for_reports()],
        positioned_tab: None,
        version: 0,
    };
    Ok(Box::new(context.pane(view, spec)?))
}

fn buffer(snapshot: &Snapshot, tab: usize) -> &EntryBuffer {
    if tab == LOG { &snapshot.log } else { &snapshot.reports }
}

fn selected_entry(cx: &Context<KernelView>) -> Option<Arc<Entry>> {
    cx.selected()?.clone()
}

impl KernelView {
    fn sync_lists(&mut self) {
        for (tab, list) in self.lists.iter_mut().enumerate() {
            list.sync(buffer(&self.snapshot, tab));
        }
        self.version += 1;
    }

    fn show_entry(&mut self, tab: usize, id: u64, cx: &mut Context<Self>) {
        let list = &mut self.lists[tab];
        if list.position(&id.to_string()).is_none() {
            list.filter = None;
            list.reset();
            self.sync_lists();
        }
        cx.show_tab(tab);
        cx.select(id.to_string());
        self.positioned_tab = Some(tab);
    }
}

impl View for KernelView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "kernel";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().time().overview();

    fn title(&self, _: &Context<Self>) -> String {
        match &self.source {
            Source::Host => "kernel".to_owned(),
            Source::File(path) => format!("kernel \u{25b8} {}", path.file_name().unwrap_or_default().display()),
            other => format!("kernel \u{25b8} {}", other.name()),
        }
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let entry = selected_entry(cx);
        let oldest = self.snapshot.log.entries().front().map_or(0, |entry| entry.id);
        let spec = ActionSpec::new;
        let mut actions = vec![
            spec(
                "i",
                "show the release, taint flags and Rust support",
                Action::ShowStatus,
            )
            .hint("status"),
            spec("y", "copy the original text", Action::Copy).require(entry.is_some(), "no message is selected"),
            spec("r", "refresh: read the log again", Action::Reload),
        ];
        if cx.tab() == REPORTS {
            let action = spec("l", "show the log around the report", Action::ShowInLog).hint("in log");
            let action = action.require(entry.is_some(), "no report is selected");
            actions.push(action.require(entry.is_none_or(|entry| entry.id >= oldest), "those lines are too old"));
        }
        actions
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::ShowStatus | Action::ShowInLog | Action::Copy | Action::Reload => Access::Read,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        let entry = selected_entry(cx).ok_or("no message is selected");
        match action {
            Action::ShowStatus => {
                let title = format!("the kernel of {}", self.source.name());
                let notices = self.notices().into_iter().map(|text| line(text, Role::TextWarn));
                cx.show_page(
                    &title,
                    notices.chain(detail::status_page(&self.snapshot.status)).collect(),
                );
            }
            Action::ShowInLog => self.show_entry(LOG, entry?.id, cx),
            Action::Copy => {
                let lines = Vec::from_iter(entry?.lines().iter().map(qd_kernel::Line::original));
                let text = qd_os::text::escape_controls(&lines.join("\n")).into_owned();
                cx.emit(PaneEvent::Clipboard(text.into_bytes()));
                cx.info(format!("copied {}", format::plural(lines.len() as u64, "line")));
            }
            Action::Reload => self.handle.restart(),
        }
        Ok(())
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        let snapshot = self.handle.snapshot();
        if !Arc::ptr_eq(&snapshot, &self.snapshot) {
            if snapshot.run != self.snapshot.run {
                self.lists.iter_mut().for_each(EntryList::reset);
                self.positioned_tab = None;
            }
            self.snapshot = snapshot;
            self.sync_lists();
        }
        // A pane that opens, or a tab that is shown, while the session is in the past.
        if cx.time().is_some() && self.snapshot.is_loaded && self.positioned_tab != Some(cx.tab()) {
            self.time_changed(cx.time(), cx);
        }
    }

    fn rows(&self, _: usize) -> Vec<Row<Item>> {
        rows::module_rows(&self.snapshot.status)
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, tab: usize) -> String {
        let snapshot = &self.snapshot;
        let total = buffer(snapshot, tab).entries().len() as u64;
        match (tab, &snapshot.error) {
            _ if !snapshot.is_loaded => format!("reading {}", self.source.name()),
            (MODULES, _) if snapshot.status.modules.is_some() => "no modules are loaded".to_owned(),
            (MODULES, _) => KernelStatus::explain_missing_modules(&self.source),
            _ if total > 0 => no_match_text(total),
            (_, Some(error)) => format!("{error} \u{b7} r retries"),
            (REPORTS, None) => "no oops, panic, OOM kill or other report in this log".to_owned(),
            _ => "no messages yet".to_owned(),
        }
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        let row = cx.selected_row()?;
        if let Some(entry) = &row.item {
            return Some(detail::entry(entry, cx.detail.section));
        }
        let mut modules = self.snapshot.status.modules.iter().flatten();
        modules.find(|module| module.name == row.key).map(detail::module)
    }

    fn detail_version(&self, cx: &Context<Self>) -> Option<u64> {
        // An entry never changes, but after a reload its ID may belong to another one.
        Some(selected_entry(cx).map_or(self.version, |entry| Arc::as_ptr(&entry).addr() as u64))
    }

    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        let row = cx.selected_row()?;
        Some(match &row.item {
            Some(entry) => match &entry.report {
                Some(report) => format!("kind:{}", report.kind.as_str()),
                None => format!("level:{}", entry.severity()?),
            },
            None => format!("language:{}", Some(row.cell_text(1)).filter(|text| *text != "-")?),
        })
    }

    fn status(&self, cx: &Context<Self>) -> String {
        let Some(list) = self.lists.get(cx.tab()) else {
            return String::new();
        };
        let state = match &self.snapshot {
            snapshot if snapshot.has_ended => "ended",
            snapshot if !snapshot.is_loaded => "reading",
            _ if cx.is_following(cx.tab()) => "\u{25cf}follow",
            _ => "paused",
        };
        let total = buffer(&self.snapshot, cx.tab()).entries().len() as u64;
        match &list.filter {
            Some((text, _)) => format::filter_status(text, list.shown.len() as u64, total) + " " + state,
            None => state.to_owned(),
        }
    }

    fn summary(&self, _: &Context<Self>) -> Option<Line> {
        Some(detail::summary(&self.snapshot.status))
    }
}

impl RowHooks for KernelView {
    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<Item>> {
        Some(self.lists.get(tab)?)
    }
}

impl FilterHooks for KernelView {
    fn filter(&self, tab: usize) -> Option<String> {
        let filter = self.lists.get(tab)?.filter.as_ref();
        Some(filter.map(|(text, _)| text.clone()).unwrap_or_default())
    }

    fn set_filter(&mut self, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        let filter = Filter::checked(text, &Entry::schema(), &qd_kit::now())?;
        if !filter.sort().is_empty() || filter.limit().is_some() {
            return Err("sort: and limit: are unsupported in a log".into());
        }
        let list = self
            .lists
            .get_mut(cx.tab())
            .ok_or("this tab has no messages to filter")?;
        list.filter = (!text.trim().is_empty()).then(|| (text.trim().to_owned(), filter));
        list.reset();
        self.sync_lists();
        Ok(())
    }

    fn complete_filter(&self, text: &str, _: &Context<Self>) -> Vec<Choice> {
        let reports = self.snapshot.reports.entries().iter().rev();
        FilterPrompt::complete(text, &Entry::schema(), reports.map(|entry| rows::EntryFields(entry)))
    }
}

impl TimeHooks for KernelView {
    fn time_changed(&mut self, at: Option<Timestamp>, cx: &mut Context<Self>) {
        self.positioned_tab = (at.is_some() && self.snapshot.is_loaded).then(|| cx.tab());
        let Some(at) = at else {
            return [LOG, REPORTS].into_iter().for_each(|tab| cx.follow(tab));
        };
        let Some(list) = self.lists.get(cx.tab()) else { return };
        if let Some(entry) = list.entry_at(at) {
            cx.select(entry.id.to_string());
        } else if !list.shown.is_empty() {
            cx.info("this log has no dates, so it cannot follow the time cursor");
        }
    }
}

impl OverviewHooks for KernelView {
    fn metrics(&self, cx: &Context<Self>) -> Vec<String> {
        let (snapshot, reports) = (&self.snapshot, &self.snapshot.reports);
        if snapshot.log.entries().is_empty() {
            return Vec::new();
        }
        let total = reports.entries().len() as u64 + reports.dropped();
        let mut metrics = vec![format::plural(total, "report")];
        let dropped = buffer(snapshot, cx.tab()).dropped();
        if dropped > 0 && cx.tab() != MODULES {
            metrics.push(format!("{} older not shown", format::count(dropped)));
        }
        metrics.extend((snapshot.lost > 0).then(|| format!("{} lost", format::count(snapshot.lost))));
        metrics
    }

    fn banners(&self) -> Vec<Line> {
        let snapshot = &self.snapshot;
        // Without entries, the error is the text of the empty table.
        let error = snapshot.error.iter().filter(|_| !snapshot.log.entries().is_empty());
        Vec::from_iter(error.map(|error| line(error, Role::TextError)))
    }

    fn notices(&self) -> Vec<String> {
        let status = &self.snapshot.status;
        let mut notices = Vec::from_iter(self.snapshot.notice.clone());
        let has_modules = status.modules.as_ref().is_some_and(|modules| !modules.is_empty());
        if self.source == Source::Host && has_modules && status.rust_symbols.is_none() {
            notices.push(KernelStatus::HIDDEN_SYMBOLS.to_owned());
        }
        notices
    }
}

impl SessionHooks for KernelView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.root_view();

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        let reports = self.snapshot.reports.entries().iter();
        let is_same =
            |entry: &&Arc<Entry>| entry.message() == record.body() && entry.wall_time() <= Some(record.wall());
        let id = reports.filter(is_same).map(|entry| entry.id).next_back();
        self.show_entry(REPORTS, id.ok_or("the report is no longer in the log")?, cx);
        cx.open_detail();
        Ok(())
    }
}

impl RootViewHooks for KernelView {
    fn is_restricted(&self) -> bool {
        let mut problems = self.snapshot.error.iter().chain(&self.snapshot.notice);
        problems.any(|problem| problem.to_lowercase().contains("permission denied"))
    }

    fn root_view_changed(&mut self, _: &mut Context<Self>) -> Result<(), Refused> {
        let is_affected = match &self.source {
            Source::Host => true,
            Source::File(path) => self.is_restricted() || qd_root::files::was_opened_as_root(path),
            _ => false,
        };
        if is_affected {
            self.handle.restart();
        }
        Ok(())
    }
}
