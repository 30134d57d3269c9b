//! What ties a log pane to the rest of the session: its new lines as records on the bus, the line of a record, its filter.

use std::{sync::Arc, time::Duration};

use qd_bus::Outlet;
use qd_core::{Record, Value};
use qd_logs_view::{FilterKind, LineNumber, Row, Tail, View};
use tokio::{runtime::Handle, task::AbortHandle};

use super::{LogPane, now};
use crate::{Pane as _, Refused};

/// Lines of a log that become records at once, and the rest after that: 20,000 a second at most, so that a flood in a log
/// leaves the processors to the person.
const BATCH: usize = 200;
const REST: Duration = Duration::from_millis(10);
/// How much older than its arrival a line may say that it is, and be believed.
const BELIEVED: Duration = Duration::from_secs(60);
/// Bytes of a line that its record has.
const LONGEST: usize = 16 << 10;

/// Publishes the new lines of a view until it is dropped.
pub(super) struct Publisher {
    pub(super) outlet: Arc<Outlet>,
    task: AbortHandle,
}

fn record(outlet: &Outlet, file: &str, row: &Row) -> Record {
    let mut at = outlet.bus().clock().now();
    // A time in whole seconds, or of another zone, puts a line in a worse order than its arrival does.
    if let Some(time) = row
        .time
        .filter(|t| t.0 % 1_000_000_000 != 0 && (at.wall.before(BELIEVED)..at.wall).contains(t))
    {
        at.wall = time;
    }
    let text = row.text();
    let text = &text[..text.floor_char_boundary(LONGEST)];
    let mut record = Record::build(outlet.source(), at, row.level.unwrap_or_default()).field("log.file", file);
    if let LineNumber::At(number) = row.number {
        record = record.field("log.line", number);
    }
    for field in row.parse(text).fields {
        // These would hide the record's own.
        let prefix = if matches!(&*field.name, "source" | "time" | "level" | "body") {
            "log."
        } else {
            ""
        };
        record = record.field(format!("{prefix}{}", field.name), field.value.as_ref().to_value());
    }
    record.body(text).finish()
}

impl Publisher {
    pub(super) fn start(view: &View, outlet: &Arc<Outlet>, runtime: &Handle) -> Self {
        let (mut changes, mut tail, out) = (
            view.published().watch(),
            Tail::new(view.clone(), now().at),
            Arc::clone(outlet),
        );
        let task = runtime.spawn(async move {
            loop {
                let outlet = Arc::clone(&out);
                let read = tokio::task::spawn_blocking(move || {
                    let (passed, more) = tail.read(BATCH, |file, row| outlet.publish([record(&outlet, file, &row)]));
                    if passed > 0 {
                        outlet.publish_gap(passed);
                    }
                    (tail, more)
                });
                let Ok((back, more)) = read.await else { return };
                tail = back;
                tokio::time::sleep(REST).await;
                if !more && changes.changed().await.is_err() {
                    return;
                }
            }
        });
        Self {
            outlet: Arc::clone(outlet),
            task: task.abort_handle(),
        }
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl LogPane {
    pub(super) fn open_record(&mut self, record: &Record) -> Result<(), Refused> {
        self.follow_moment();
        let (Some(Value::Str(file)), Some(Value::Uint(line))) = (record.get("log.file"), record.get("log.line")) else {
            return Ok(());
        };
        // After a rotation several logs have the name.
        for source in self.snapshot().sources.iter().filter(|s| s.name == **file) {
            if self.go_to(Some(source.id), *line).is_ok()
                && self.selected().is_some_and(|row| row.number == LineNumber::At(*line))
            {
                return Ok(());
            }
        }
        Err(Refused(
            "the line is no longer in its log, or a filter hides it".to_owned(),
        ))
    }

    /// The filters and the level as one would type them: each of them takes something away.
    pub(super) fn filter_terms(&self) -> Vec<String> {
        let s = self.snapshot();
        let of = |kind| s.filters.iter().filter(move |f| f.enabled && f.kind == kind);
        let apart = |t: &str| t.contains(" OR ") || qd_logs_condition::program(t).is_some();
        let kept = |t: &str| if apart(t) { format!("({t})") } else { t.to_owned() };
        of(FilterKind::In)
            .map(|f| kept(&f.text))
            .chain(of(FilterKind::Out).map(|f| format!("-({})", f.text)))
            .chain(s.level.map(|l| format!("level:>={l}")))
            .collect()
    }

    pub(super) fn replace_filters(&mut self, text: &str) -> Result<(), String> {
        let before = self.snapshot();
        if !text.is_empty() {
            self.add_filter(FilterKind::In, text)?;
        }
        self.view.set_level(None);
        before
            .filters
            .iter()
            .try_for_each(|f| self.view.remove_filter(f.id))
            .map_err(|e| e.to_string())
    }
}
