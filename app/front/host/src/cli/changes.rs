//! `qd host changes`, on this machine or on a recording.

use std::time::Duration;

use qd_command::{Cli, Failure, filter, output, rows, time::TimeArgs};
use qd_core::{
    Fields, Schema, ValueRef,
    filter::{FieldType, SortOrder},
};
use qd_host_discovery::ChangeConfig;
use qd_host_model::{Change, ChangeKind};
use qd_watch_rules::DETECTION_TIME;
use serde_json::json;

use super::{
    RATE_INTERVAL,
    args::{ChangesArgs, TableArgs},
    files,
    sampling::{self, Examination},
    text,
};
use crate::files::{ChangeDiff, versions::Versions};

/// The most changes of each kind. It exceeds the pane's limit, since these are not stored.
const MAX_CHANGES: usize = 20_000;
/// The period that is listed without `--since`.
pub(super) const DEFAULT_PERIOD: Duration = Duration::from_secs(24 * 3600);
const FIELDS: [&str; 4] = ["time", "kind", "subject", "summary"];

struct ChangeFields<'a>(&'a Change);

impl Fields for ChangeFields<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        Some(match name {
            "time" => ValueRef::Time(self.0.time),
            "kind" => ValueRef::Str(self.0.kind.as_str()),
            "subject" => ValueRef::Str(&self.0.subject),
            "summary" => ValueRef::Str(&self.0.summary),
            _ => return None,
        })
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        found(self.0.kind.as_str()) || found(&self.0.subject) || found(&self.0.summary)
    }
}

fn schema() -> Schema {
    Schema::empty()
        .with("time", FieldType::Time, "when it happened")
        .with("kind", FieldType::Keyword, "the type of change")
        .with_values("kind", ChangeKind::ALL.iter().map(|kind| kind.as_str()))
        .with("subject", FieldType::Text, "the package, path, unit, program or user")
        .with("summary", FieldType::Text, "what happened to it")
}

pub(super) fn to_json(change: &Change) -> serde_json::Value {
    json!({
        "time": change.time.to_string(),
        "kind": change.kind.as_str(),
        "subject": change.subject,
        "summary": change.summary,
    })
}

fn diff_text(found: &ChangeDiff) -> String {
    let base = qd_os::text::escape_line(&found.base);
    let text = format!("compared with {base}\n{}", found.diff.to_text(usize::MAX));
    text.lines().flat_map(|line| ["    ", line, "\n"]).collect()
}

/// Samples this machine for `duration`, and collects the changes of the last `period`.
pub(super) fn observe(period: Duration, duration: Duration) -> Examination {
    let config = ChangeConfig {
        // The period moves on while the machine is sampled.
        period: period.saturating_add(duration).saturating_add(DETECTION_TIME),
        limit: MAX_CHANGES,
        ..ChangeConfig::default()
    };
    sampling::observe_changes(duration, config)
}

pub(super) fn print_changes(cli: &Cli, args: &ChangesArgs, outer: &TableArgs, time: &TimeArgs) -> Result<(), Failure> {
    let table = args.table.merged(outer);
    if table.tree {
        return Err(Failure::usage(
            "--tree is unsupported for changes: only processes and cgroups have parents",
        ));
    }
    let filter = table.filter.compile(&schema())?;
    let flags = table
        .sort
        .iter()
        .map(|text| (text.strip_prefix(['+', '-']).unwrap_or(text), text.starts_with('-')));
    let keys = filter.sort().iter();
    let order = Vec::from_iter(flags.chain(keys.map(|key| (&*key.field, key.order == SortOrder::Descending))));
    if let Some((name, _)) = order.iter().find(|(name, _)| !FIELDS.contains(name)) {
        return Err(Failure::usage(format!(
            "invalid --sort: unknown field `{name}` in changes: expected {}",
            FIELDS.join(", ")
        )));
    }
    let stored = args.file.as_deref().map(files::load_recording).transpose()?;
    let now = stored
        .as_ref()
        .map_or_else(|| filter::now().at, |host| host.state.sample.time);
    let range = time.range(now)?;
    let since = (range.since.or(filter.at(now).window().0))
        .unwrap_or_else(|| range.until.unwrap_or(now).before(DEFAULT_PERIOD));
    let Examination {
        state, changes: all, ..
    } = stored.unwrap_or_else(|| observe(now.since(since), table.duration.unwrap_or(RATE_INTERVAL)));

    let is_in_range = |change: &&Change| change.time >= since && range.contains(change.time);
    let mut changes = Vec::from_iter(all.iter().filter(is_in_range));
    let (total, matcher) = (changes.len(), filter.at(state.sample.time));
    changes.retain(|change| qd_command::redact::matches(&matcher, &ChangeFields(change)));
    for &(field, is_descending) in order.iter().rev() {
        changes.sort_by(|a, b| {
            let (a, b) = if is_descending { (b, a) } else { (a, b) };
            match field {
                "time" => a.time.cmp(&b.time),
                "kind" => a.kind.as_str().cmp(b.kind.as_str()),
                "subject" => a.subject.cmp(&b.subject),
                _ => a.summary.cmp(&b.summary),
            }
        });
    }
    changes.truncate(rows::row_limit(&filter));
    let versions = args.diff.then(|| Versions::open(cli)).transpose()?;
    let diff_of = |change: &Change| {
        let versions = versions.as_ref().filter(|_| ChangeDiff::applies_to(change))?;
        ChangeDiff::read(change, &versions.history(&change.subject), &versions.redactor).ok()
    };
    if table.json {
        let with_diff = |change: &Change| {
            let mut object = to_json(change);
            if args.diff {
                let found = diff_of(change);
                object["diff"] = json!(found.as_ref().map(|found| found.diff.to_text(usize::MAX)));
                object["compared_with"] = json!(found.map(|found| found.base));
            }
            object
        };
        output::print_json(&serde_json::Value::from_iter(changes.into_iter().map(with_diff)));
    } else {
        let below = |change: &Change| diff_of(change).as_ref().map(diff_text).unwrap_or_default();
        output::print_data(&text::changes(&changes, total, since, range.until, below));
    }
    sampling::print_notices(&state.sample, &[]);
    let cut_prefix = format!("{}only the newest", qd_host_discovery::CHANGE_NOTICE_PREFIX);
    let is_cut = (state.sample.notices.iter()).any(|notice| notice.starts_with(&cut_prefix));
    // A limit drops the oldest changes, so a period that is newer than all the kept ones has lost none.
    sampling::check_not_truncated(is_cut && all.iter().any(|change| change.time >= since))
}
