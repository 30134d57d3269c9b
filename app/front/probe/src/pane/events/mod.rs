//! The view of an event probe: a table that follows its events.

mod rows;
mod store;

use std::sync::Arc;

use parking_lot::Mutex;
use qd_core::{Filter, Handle, Record};
use qd_kit::{
    ActionSpec, Chart, Choice, Context, Detail, FilterHooks, FilterPrompt, InputError, Line, OverviewHooks, RowHooks,
    RowSource, Tab, Unit, View, ViewHooks, format, guard::Access, line,
};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, RecordingHooks, Refused, RootViewHooks, SessionHooks, SessionLinks, base_dir, option,
    view::no_match_text,
};
use qd_probe::{EventKind, block, object, xdp};
use qd_redact::Redactor;
use qd_tty::Size;
use qd_ui::Role;

use super::child::{ChildAction, ProbeChild, budget_argument};
use rows::EventRows;
use store::EventStore;

/// The fields that `*` filters by, in the order of preference.
const ROW_FILTER_FIELDS: [&str; 4] = ["pid", "disk", "from", "map"];
/// The most rows that are on screen above or below the selected one.
const MAX_VISIBLE_ROWS: usize = 150;

struct EventView {
    child: ProbeChild,
    store: Arc<Mutex<EventStore>>,
    tabs: [Tab; 1],
    rows: EventRows,
    /// The number of events that the store had received when `rows` were copied from it.
    total: u64,
    /// The number that it had received at the last update. It exceeds `total` only while older events are being read.
    received: u64,
    filter: String,
}

#[derive(Clone)]
enum Action {
    Child(ChildAction),
    Copy,
}

/// Returns the child's arguments besides its target.
fn arguments(spec: &PaneSpec, kind: EventKind) -> Result<Vec<String>, Refused> {
    let required =
        |key| option(spec, key).ok_or_else(|| Refused(format!("the {} probe needs the `{key}` option", kind.name)));
    let (options, operand) = match kind.name {
        name if name == xdp::KIND.name => (
            Vec::from_iter(budget_argument(spec)?),
            required("interface")?.to_owned(),
        ),
        name if name == object::KIND.name => {
            if option(spec, "budget").is_some() {
                return Err(Refused(
                    "the `budget` option is unsupported for your own object".to_owned(),
                ));
            }
            let mut options = Vec::from_iter(option(spec, "interface").map(|name| format!("--interface={name}")));
            for key in ["attach", "type"] {
                let assignments = option(spec, key).unwrap_or_default().split_whitespace();
                options.extend(assignments.map(|assignment| format!("--{key}={assignment}")));
            }
            let file = base_dir(spec).join(qd_os::path::expand(required("file")?));
            (options, file.display().to_string())
        }
        _ => return Ok(Vec::from_iter(budget_argument(spec)?)),
    };
    for key in ["pid", "uid", "cgroup"] {
        if option(spec, key).is_some() {
            return Err(Refused(format!("the {} probe cannot filter by `{key}`", kind.name)));
        }
    }
    Ok(options.into_iter().chain(["--".to_owned(), operand]).collect())
}

pub(super) fn open(
    context: &OpenContext<'_>,
    spec: &PaneSpec,
    kind: EventKind,
) -> Result<Box<dyn Pane + Send>, Refused> {
    let store = Arc::new(Mutex::new(EventStore::default()));
    let (shared, source) = (Arc::clone(&store), context.outlet.source().clone());
    let clock = Arc::clone(context.outlet.bus().clock());
    let receive = move |line: &str| {
        let record = kind.parse(line, &source, clock.now())?;
        shared.lock().push(record.clone());
        Some(record)
    };
    let mut tab = Tab::custom("Events").following();
    tab.set_columns(rows::columns(kind));
    let view = EventView {
        child: ProbeChild::start(context, spec, kind.name, arguments(spec, kind)?, receive)?,
        store,
        tabs: [tab],
        rows: EventRows {
            kind,
            events: Default::default(),
        },
        total: 0,
        received: 0,
        filter: String::new(),
    };
    Ok(Box::new(context.pane(view, spec)?))
}

impl View for EventView {
    type Item = Record;
    type Action = Action;
    const KIND: &'static str = "probe";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().overview();

    fn title(&self, _: &Context<Self>) -> String {
        self.child.title(self.rows.kind.name)
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let mut actions = self.child.actions(Action::Child);
        let copy = ActionSpec::new("y", "copy the event as JSON", Action::Copy);
        actions.push(copy.require(cx.selected().is_some(), "no event is selected"));
        actions
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Child(_) | Action::Copy => Access::Read,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        match action {
            Action::Child(action) => self.child.perform(action, cx)?,
            Action::Copy => {
                let json = qd_probe::to_json(cx.selected().ok_or("no event is selected")?).to_string();
                super::copy(&qd_os::text::escape_json_controls(&json), cx);
            }
        }
        Ok(())
    }

    fn engine(&self) -> Option<&dyn Handle> {
        self.child.engine()
    }

    /// Copies new events. While the user reads older ones, it stops before any of those would be dropped.
    fn update(&mut self, cx: &mut Context<Self>) {
        let store = self.store.lock();
        self.received = store.total;
        let oldest = self.rows.events.front().zip(store.shown().front());
        let drops_rows = oldest.is_some_and(|(own, stored)| own.sequence != stored.sequence);
        if self.total != store.total && (cx.is_following(0) || !drops_rows) {
            self.rows.events.clone_from(store.shown());
            self.total = store.total;
        }
    }

    fn empty_text(&self, _: usize) -> String {
        if self.total > 0 {
            return no_match_text(self.total);
        }
        self.child.empty_text("attached; no events yet")
    }

    fn detail(&self, width: u16, cx: &Context<Self>) -> Option<Detail> {
        Some(rows::detail(self.rows.kind, cx.selected()?, width))
    }

    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        let record = cx.selected()?;
        let (name, value) = ROW_FILTER_FIELDS
            .into_iter()
            .find_map(|name| Some((name, record.get(name)?)))?;
        Some(format!("{name}:{}", format::filter_value(&value.to_string())))
    }

    fn status(&self, _: &Context<Self>) -> String {
        match self.filter.as_str() {
            "" => self.child.status(),
            filter => format!(
                "{} {}",
                format::filter_status(filter, self.rows.events.len() as u64, self.total),
                self.child.status()
            ),
        }
    }

    fn summary(&self, _: &Context<Self>) -> Option<Line> {
        let state = self.child.state();
        let listed = self.rows.events.len() as u64;
        let noun = if self.child.has_sampled() {
            "sampled event"
        } else {
            "event"
        };
        let parts = [
            Some(format::plural(self.received, noun)),
            Some(format!("{} lost", format::grouped(state.lost))),
            (self.filter.is_empty() && listed < self.total).then(|| format!("{} listed", format::grouped(listed))),
            (state.unrecorded > 0).then(|| format!("{} not recorded", format::grouped(state.unrecorded))),
        ];
        let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" \u{b7} ");
        let role = if state.lost > 0 { Role::TextWarn } else { Role::TextDim };
        state.target.is_some().then(|| line(text, role))
    }
}

impl RowHooks for EventView {
    fn row_source(&self, _: usize) -> Option<&dyn RowSource<Record>> {
        Some(&self.rows)
    }
}

impl FilterHooks for EventView {
    fn filter(&self, _: usize) -> Option<String> {
        Some(self.filter.clone())
    }

    fn set_filter(&mut self, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        let filter = Filter::checked(text, &self.rows.kind.schema(), &qd_kit::now())?;
        if !filter.warnings().is_empty() {
            return Err(filter.warnings().to_vec().into());
        }
        if !filter.sort().is_empty() || filter.limit().is_some() {
            return Err("sort: and limit: are unsupported here: events stay in their order".into());
        }
        let mut store = self.store.lock();
        store.set_filter(filter);
        self.rows.events.clone_from(store.shown());
        (self.total, self.filter) = (store.total, text.trim().to_owned());
        Ok(())
    }

    fn complete_filter(&self, text: &str, _: &Context<Self>) -> Vec<Choice> {
        let records = self.rows.events.iter().rev().map(|event| event.record.clone());
        FilterPrompt::complete(text, &self.rows.kind.schema(), records)
    }
}

impl OverviewHooks for EventView {
    fn banners(&self) -> Vec<Line> {
        self.child.banners(self.total > 0)
    }

    fn overview(&self, size: Size, cx: &Context<Self>) -> Vec<Line> {
        let Some(disk) = cx.selected().and_then(|record| record.get("disk")) else {
            return Vec::new();
        };
        let (disk, store) = (disk.to_string(), self.store.lock());
        let found = store.histograms.iter().find(|(name, _)| *name == disk);
        found.map_or_else(Vec::new, |(_, histogram)| rows::histogram(&disk, histogram, size))
    }

    fn charts(&self, _: &Context<Self>) -> Vec<Chart> {
        let has_chart = self.total > 0 && self.rows.kind.name != block::KIND.name;
        let title = if self.child.has_sampled() {
            "sampled events/s"
        } else {
            "events/s"
        };
        Vec::from_iter(has_chart.then(|| Chart::new(title, Unit::Number, Role::TextInfo, &self.child.rate)))
    }
}

impl SessionHooks for EventView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.recording().root_view();

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        let at = record.wall();
        let event = self.rows.events.iter().find(|event| event.record.wall() == at);
        let event = event.ok_or_else(|| Refused("the event is not listed; only its record remains".to_owned()))?;
        cx.select(event.sequence.to_string());
        Ok(())
    }
}

impl RecordingHooks for EventView {
    /// Searches whole events, since cutting or wrapping a command can make its secrets unrecognisable.
    fn secret_texts(&self, cx: &Context<Self>) -> Vec<String> {
        let redactor = Redactor::configured();
        let first = cx.selected_index().saturating_sub(MAX_VISIBLE_ROWS);
        let nearby = self.rows.events.iter().skip(first).take(2 * MAX_VISIBLE_ROWS);
        let records = cx.selected().into_iter().chain(nearby.map(|event| &event.record));
        let mut secrets = Vec::new();
        for text in records.map(Record::body) {
            let spans = redactor.find(text.as_bytes()).into_iter();
            secrets.extend(spans.filter_map(|span| text.get(span)).map(str::to_owned));
        }
        secrets.dedup();
        secrets
    }
}

impl RootViewHooks for EventView {
    fn root_view_changed(&mut self, _: &mut qd_kit::Context<Self>) -> Result<(), Refused> {
        self.child.root_view_changed()
    }
}
