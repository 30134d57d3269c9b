//! The option `services #true`: a table of the machine's services with their rates of errors.
//!
//! Only a draw starts a refresh, so a hidden pane does no work.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::{Wake, filter::FieldType};
use qd_kit::{
    ActionSpec, Column, Detail, Line, Marks, OverviewHooks, Row, Tab, View, ViewHooks, field,
    format::{clock, plural, severity_role},
    guard::Access,
    line,
    verbs::{SelectedService, ServiceVerb},
};
use qd_logs_view::plain;
use qd_mux::PaneSpec;
use qd_os::blocking::BlockingCall;
use qd_pane::{
    Fronts, OpenContext, Pane, RecordingHooks, Refused, RootViewHooks, SessionHooks, SessionLinks, option,
    view::{known_fields, new_tab, pane_spec},
};
use qd_service_logs::Rate;
use qd_tty::Size;
use qd_ui::Role;

use crate::services::{Monitor, ServiceRow};

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a refresh is this many times its duration, up to [`MAX_REFRESH_INTERVAL`].
const PAUSE_FACTOR: u32 = 10;
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(20);
const READ_BUDGET: Duration = Duration::from_secs(1);
/// Older rows are labelled with their age.
const MAX_ROW_AGE: Duration = Duration::from_secs(40);
const MAX_UNDATED_AGE: Duration = Duration::from_secs(12 * 3600);

const COLUMNS: &[Column] = &[
    Column::new("service", 14, FieldType::Text, "the name").up_to(28),
    Column::new("kind", 11, FieldType::Text, "unit, container, program or system").from_table_width(100),
    // These show the rate per second. Their values are counts, which released filters such as `errors:>5` compare.
    Column::new("errors/s", 10, FieldType::Number, "errors in the last minute")
        .alias("errors")
        .descending(),
    Column::new("lines/s", 9, FieldType::Number, "entries in the last minute").alias("lines"),
    Column::new(
        "last 10 min",
        12,
        FieldType::Text,
        "errors in each of the last ten minutes",
    )
    .from_table_width(70),
    Column::new("last error", 28, FieldType::Text, "the newest error")
        .alias("error")
        .up_to(400),
];
const TABS: &[Tab] = &[Tab::table("Services", COLUMNS)];
const NO_SERVICE: &str = "no service is selected";

type Context = qd_kit::Context<ServiceList>;

#[derive(Clone, Copy)]
enum Action {
    OpenLog,
    OpenErrors,
    Mark,
    MarkRange,
    Refresh,
}

#[derive(Clone)]
struct Refresh {
    gaps: Vec<String>,
    rows: Vec<ServiceRow>,
    started: Instant,
    finished: Instant,
}

struct ServiceList {
    fronts: Fronts,
    wake: Wake,
    /// Only `call` locks it.
    monitor: Arc<Mutex<Monitor>>,
    call: Option<BlockingCall<Refresh>>,
    due: Instant,
    rows: Vec<Arc<ServiceRow>>,
    /// The keys of the marked rows.
    marks: HashSet<String>,
    /// The key of the row that was marked last, where a range starts.
    anchor: Option<String>,
    gaps: Vec<String>,
    refreshed_at: Option<Instant>,
    version: u64,
}

pub(super) fn is_requested(spec: &PaneSpec) -> bool {
    option(spec, "services").is_some_and(|value| value != "false")
}

pub(super) fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    if option(spec, "services") != Some("true")
        || spec.args.contains_key("service")
        || !super::sources::locations(spec).is_empty()
    {
        return Err("invalid `services` option: expected #true, without `service` or `path`".into());
    }
    let list = ServiceList {
        fronts: context.fronts,
        wake: Arc::clone(&context.wake),
        monitor: Arc::default(),
        call: None,
        due: Instant::now(),
        rows: Vec::new(),
        marks: HashSet::new(),
        anchor: None,
        gaps: Vec::new(),
        refreshed_at: None,
        version: 0,
    };
    Ok(Box::new(context.pane(list, spec)?))
}

/// Draws the errors on their own scale. Zero is the lowest bar, and an unknown minute is a dot.
fn sparkline(history: &[Option<Rate>]) -> String {
    const BARS: [char; 7] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇'];
    let highest = history.iter().flatten().map(|rate| rate.errors).fold(1.0, f64::max);
    let bar = |rate: Rate| BARS[(rate.errors / highest * (BARS.len() - 1) as f64).ceil() as usize];
    history.iter().map(|rate| rate.map_or('·', bar)).collect()
}

fn row_key(row: &ServiceRow) -> String {
    format!(
        "{} {}",
        row.service,
        row.service.locations.first().map_or("", String::as_str)
    )
}

fn table_row(row: &Arc<ServiceRow>) -> Row<Arc<ServiceRow>> {
    let (errors, history, note) = match (row.has_errors(), row.activity.recent_errors() > 0.0) {
        (true, _) => (Role::TextError, Role::TextError, Role::Text),
        (false, true) => (Role::TextDim, Role::TextWarn, Role::Text),
        (false, false) => (Role::TextDim, Role::TextDim, Role::TextDim),
    };
    Row::new(row_key(row), Arc::clone(row))
        .text(&row.service.name)
        .text(row.service.kind.as_str())
        .accent(Role::TextDim)
        .cell(
            row.rate_text(|rate| rate.errors),
            row.activity.rate().map(|rate| rate.errors),
        )
        .accent(errors)
        .cell(
            row.rate_text(|rate| rate.lines),
            row.activity.rate().map(|rate| rate.lines),
        )
        .cell(sparkline(&row.activity.history), row.activity.recent_errors())
        .accent(history)
        .text(row.note())
        .accent(if row.activity.problem.is_some() {
            Role::TextWarn
        } else {
            note
        })
}

impl ServiceList {
    fn start_refresh(&mut self) -> std::io::Result<()> {
        let (monitor, fronts, wake) = (Arc::clone(&self.monitor), self.fronts, Arc::clone(&self.wake));
        let started = Instant::now();
        let refresh = move || {
            let mut monitor = monitor.lock();
            let rows = monitor.refresh(fronts, READ_BUDGET);
            Refresh {
                gaps: monitor.catalog.gaps.clone(),
                rows,
                started,
                finished: Instant::now(),
            }
        };
        self.due = started + MAX_REFRESH_INTERVAL;
        self.call = Some(BlockingCall::start(refresh, move |_| wake())?);
        Ok(())
    }

    fn finish_refresh(&mut self, refresh: Refresh) {
        let pause = (refresh.finished - refresh.started) * PAUSE_FACTOR;
        self.due = refresh.finished + pause.clamp(REFRESH_INTERVAL, MAX_REFRESH_INTERVAL);
        self.rows = refresh.rows.into_iter().map(Arc::new).collect();
        let keys = self.rows.iter().map(|row| row_key(row));
        self.marks = keys.filter(|key| self.marks.contains(key)).collect();
        (self.gaps, self.call, self.refreshed_at) = (refresh.gaps, None, Some(refresh.finished));
        self.version += 1;
    }

    /// Opens the logs of the marked services merged, or without marks those of the selected one.
    fn open_logs(&self, filter: &str, cx: &mut Context) -> Result<(), String> {
        let marked = cx.rows().iter().filter(|row| row.is_marked);
        let mut services = Vec::from_iter(marked.map(|row| row.item.service.clone()));
        if services.is_empty() {
            services.push(cx.selected().ok_or(NO_SERVICE)?.service.clone());
        }
        let mut locations = Vec::from_iter(services.iter().flat_map(|service| service.locations.clone()));
        let mut seen = HashSet::new();
        locations.retain(|location| seen.insert(location.clone()));
        let label = Vec::from_iter(services.iter().map(ToString::to_string)).join(", ");
        let paths = locations.join("\n");
        let mut spec = pane_spec(
            "logs",
            &[
                ("service", &label),
                ("path", &paths),
                ("rotated", &paths),
                ("filter", filter),
            ],
        );
        spec.args.retain(|_, value| !value.is_empty());
        let tab = match &services[..] {
            [only] => plain(&only.name),
            all => plural(all.len() as u64, "service"),
        };
        cx.emit(new_tab(tab, spec));
        Ok(())
    }

    fn toggle_mark(&mut self, cx: &Context) -> Result<(), String> {
        let key = cx.selected_row().ok_or(NO_SERVICE)?.key.clone();
        if !self.marks.remove(&key) {
            self.marks.insert(key.clone());
        }
        self.anchor = Some(key);
        self.version += 1;
        Ok(())
    }

    fn mark_range(&mut self, cx: &Context) -> Result<(), String> {
        let selected = cx.selected_index();
        let anchor = cx.rows().iter().position(|row| Some(&row.key) == self.anchor.as_ref());
        let anchor = anchor.filter(|_| !self.marks.is_empty()).unwrap_or(selected);
        let range = cx.rows().get(selected.min(anchor)..=selected.max(anchor));
        self.marks
            .extend(range.ok_or(NO_SERVICE)?.iter().map(|row| row.key.clone()));
        self.anchor = cx.selected_row().map(|row| row.key.clone());
        self.version += 1;
        Ok(())
    }

    fn unreadable(&self) -> usize {
        self.rows.iter().filter(|row| row.activity.problem.is_some()).count()
    }
}

impl View for ServiceList {
    type Item = Arc<ServiceRow>;
    type Action = Action;
    const KIND: &'static str = "logs";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.overview();

    fn title(&self, _: &Context) -> String {
        "logs \u{25b8} services".to_owned()
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let on_row =
            |keys, label, action| ActionSpec::new(keys, label, action).require(cx.selected().is_some(), NO_SERVICE);
        let listed = cx.rows().iter().filter(|row| row.is_marked).count();
        let marks = Marks::new(self.marks.len(), listed, cx);
        vec![
            on_row("Enter, l", "open its logs, merged for marked rows", Action::OpenLog)
                .hint("open")
                .on_marked_rows(marks),
            on_row("E", "open only its errors, merged for marked rows", Action::OpenErrors)
                .hint("errors")
                .on_marked_rows(marks),
            on_row("Space", "mark or unmark the row", Action::Mark).hint("mark"),
            on_row("V", "mark the range from the last mark", Action::MarkRange),
            ActionSpec::new("r", "refresh the services", Action::Refresh),
        ]
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::OpenLog | Action::OpenErrors | Action::Mark | Action::MarkRange | Action::Refresh => Access::Read,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        match action {
            Action::OpenLog => self.open_logs("", cx),
            Action::OpenErrors => self.open_logs("level:>=error", cx),
            Action::Mark => self.toggle_mark(cx),
            Action::MarkRange => self.mark_range(cx),
            Action::Refresh => self.restart(cx),
        }
    }

    fn restart(&mut self, _: &mut Context) -> Result<(), String> {
        (self.monitor, self.due) = (Arc::default(), Instant::now());
        Ok(())
    }

    fn update(&mut self, cx: &mut Context) {
        if let Some(refresh) = self.call.as_ref().and_then(BlockingCall::try_take) {
            if let Some(worst) = refresh.rows.first().filter(|_| self.rows.is_empty()) {
                cx.select(row_key(worst));
            }
            self.finish_refresh(refresh);
        }
        if self.call.is_none()
            && self.due <= Instant::now()
            && let Err(error) = self.start_refresh()
        {
            cx.error(format!("cannot start a thread: {error}"));
        }
        cx.redraw_in(
            self.due
                .checked_duration_since(Instant::now())
                .unwrap_or(REFRESH_INTERVAL),
        );
    }

    fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        let row = cx.selected()?;
        let selected = super::owner::service_of(Some(&row.service.to_string()), &row.service.locations)?;
        let error = row.activity.last_error.as_ref().map(|error| error.message.clone());
        let selected = selected.with_message(error.unwrap_or_default());
        // With marks, Enter opens the marked rows instead.
        Some(if self.marks.is_empty() {
            selected.with_own_key(ServiceVerb::Logs, "Enter")
        } else {
            selected
        })
    }

    fn back(&mut self, _: &mut Context) -> bool {
        self.version += 1;
        !std::mem::take(&mut self.marks).is_empty()
    }

    fn rows(&self, _: usize) -> Vec<Row<Self::Item>> {
        let mut rows = Vec::from_iter(self.rows.iter().map(table_row));
        for row in &mut rows {
            row.is_marked = self.marks.contains(&row.key);
        }
        rows
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, _: usize) -> String {
        match self.refreshed_at {
            None => "Searching for services and their logs\u{2026}",
            Some(_) => "No unit, container or program with a log was found. `qd logs FILE` opens any file.",
        }
        .to_owned()
    }

    fn detail(&self, _: u16, cx: &Context) -> Option<Detail> {
        let row = cx.selected()?;
        let error = row.activity.last_error.as_ref();
        let facts = known_fields([
            ("unreadable", row.activity.problem.clone()),
            ("last error", error.map(|error| error.message.clone())),
            (
                "logged at",
                error.and_then(|error| Some(error.time?.date_time(&qd_kit::now().zone))),
            ),
        ]);
        let logs = row.service.locations.iter().map(|location| field("log", location));
        Some(Detail::new(row.service.to_string(), facts.chain(logs).collect()))
    }

    fn status(&self, _: &Context) -> String {
        let Some(age) = self.refreshed_at.map(|at| at.elapsed()) else {
            return String::new();
        };
        let failing = self.rows.iter().filter(|row| row.has_errors()).count();
        let mut parts = vec![plural(self.rows.len() as u64, "service")];
        parts.extend((!self.marks.is_empty()).then(|| format!("{} marked", self.marks.len())));
        parts.extend((failing > 0).then(|| format!("{failing} with errors")));
        parts.extend((self.unreadable() > 0).then(|| format!("{} unreadable", self.unreadable())));
        parts.extend((age > MAX_ROW_AGE).then(|| format!("as of {} ago", qd_pane::view::age_text(age))));
        parts.join(", ")
    }

    fn summary(&self, cx: &Context) -> Option<Line> {
        Some(cx.selected().map_or_else(Vec::new, |row| match row.note() {
            note if note.is_empty() || row.activity.problem.is_none() && row.has_errors() => {
                line(row.service.locations.join("  "), Role::TextDim)
            }
            note => line(
                note,
                if row.activity.problem.is_some() {
                    Role::TextWarn
                } else {
                    Role::Text
                },
            ),
        }))
    }
}

impl OverviewHooks for ServiceList {
    fn overview(&self, size: Size, cx: &Context) -> Vec<Line> {
        let Some(row) = cx
            .selected()
            .filter(|row| size.rows > 3 && !row.activity.last_entries.is_empty())
        else {
            return Vec::new();
        };
        let heading = vec![
            ("LAST ENTRIES  ".to_owned(), Role::TextInfo),
            (row.service.to_string(), Role::TextDim),
        ];
        let (mut lines, now) = (vec![Vec::new(), heading], qd_kit::now());
        let skipped = row
            .activity
            .last_entries
            .len()
            .saturating_sub(usize::from(size.rows) - lines.len());
        for entry in &row.activity.last_entries[skipped..] {
            let time = entry.time.map(|time| {
                if now.at.since(time) < MAX_UNDATED_AGE {
                    clock(time) + " "
                } else {
                    format!("{:.19} ", time.date_time(&now.zone))
                }
            });
            let level = entry
                .level
                .map(|level| format!("{:>5} ", level.to_string().to_uppercase()));
            lines.push(vec![
                (time.unwrap_or_default(), Role::TextDim),
                (level.unwrap_or_default(), severity_role(entry.level)),
                (entry.message.clone(), Role::Text),
            ]);
        }
        lines
    }

    fn banners(&self) -> Vec<Line> {
        self.gaps.iter().map(|gap| line(gap, Role::TextDim)).collect()
    }
}

impl SessionHooks for ServiceList {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.recording().root_view();
}

impl RecordingHooks for ServiceList {
    fn secret_texts(&self, cx: &Context) -> Vec<String> {
        let errors = self.rows.iter().filter_map(|row| row.activity.last_error.as_ref());
        let shown = errors.chain(cx.selected().into_iter().flat_map(|row| &row.activity.last_entries));
        super::text::secrets_in(&Vec::from_iter(shown.map(|entry| entry.message.as_str())).join("\n"))
    }
}

impl RootViewHooks for ServiceList {
    fn is_restricted(&self) -> bool {
        !self.gaps.is_empty() || self.unreadable() > 0
    }

    fn root_view_changed(&mut self, cx: &mut Context) -> Result<(), Refused> {
        // Nothing that was read as root may stay.
        (self.call, self.rows, self.gaps, self.refreshed_at) = Default::default();
        self.marks.clear();
        self.version += 1;
        self.restart(cx).map_err(Refused)
    }
}
