//! The table and the details of the Errors tab. It shares its scan and its actions with the Patterns tab.

use std::sync::Arc;

use qd_core::{Timestamp, filter::FieldType};
use qd_kit::{
    Column, Detail, Row, Tab, field,
    format::{grouped, severity_role},
    line, now,
};
use qd_logs_patterns::{Change, PatternSummary};
use qd_logs_view::plain;
use qd_ui::{Role, wrap};

use super::{panels::Item, patterns::wrapped_field};

const COLUMNS: &[Column] = &[
    Column::new(
        "error",
        24,
        FieldType::Text,
        "the root cause, or the pattern of an error without a stack trace",
    ),
    Column::new("count", 7, FieldType::Number, "the number of entries").descending(),
    Column::new("change", 7, FieldType::Keyword, "new or rising").values(&["new", "rising"]),
    Column::new("trend", 11, FieldType::Text, "the entries over time"),
    Column::new("frame", 20, FieldType::Text, "the application's top frame").keep_end(),
    Column::new("type", 22, FieldType::Text, "the outermost exception").from_table_width(150),
    Column::new("first", 20, FieldType::Time, "the time of the first entry").from_table_width(110),
];
pub(super) const TAB: Tab = Tab::table("Errors", COLUMNS);

/// The columns of the details that the padding takes.
const EXAMPLE_MARGIN: u16 = 4;

pub(super) fn row(group: &Arc<PatternSummary>) -> Row<Item> {
    let exception = group.exception.as_deref();
    let root = exception.map(|found| found.root_cause().unwrap_or(found.outermost()));
    let title = root.map_or_else(|| group.template.clone(), |root| root.short_text());
    let frame = exception.and_then(|found| found.group_frame());
    let zone = now().zone;
    let mut row = Row::new(&group.filter, Item::Pattern(Arc::clone(group)));
    row.time = group.first;
    row.text(plain(&title))
        .count(group.count)
        .text(group.change.map_or("", Change::as_str))
        .accent(Role::TextWarn)
        .text(group.sparkline())
        .text(frame.map(|frame| plain(&frame.position())).unwrap_or_default())
        .text(
            exception
                .map(|found| plain(found.outermost().class()))
                .unwrap_or_default(),
        )
        .value(group.first, |at: Timestamp| format!("{:.19}", at.date_time(&zone)))
        .role(severity_role(group.level))
}

/// Describes a group of exceptions. Returns `None` for a pattern.
pub(super) fn detail(group: &PatternSummary, width: u16) -> Option<Detail> {
    let exception = group.exception.as_deref()?;
    let time = |at: Option<Timestamp>| at.map_or_else(|| "-".to_owned(), |at| at.date_time(&now().zone));
    let mut lines = wrapped_field("exception", &exception.outermost().to_string(), width);
    if let Some(cause) = exception.root_cause() {
        lines.extend(wrapped_field("root cause", &cause.to_string(), width));
    }
    if let Some(frame) = exception.group_frame() {
        lines.extend(wrapped_field("top frame", &frame.to_string(), width));
    }
    lines.extend([
        field("entries", grouped(group.count)),
        field("first", time(group.first)),
        field("last", time(group.last)),
        line(String::new(), Role::Text),
    ]);
    for text in group.example.lines() {
        let text = plain(&text.replace('\t', "    "));
        let rows = wrap(&text, width.saturating_sub(EXAMPLE_MARGIN).max(EXAMPLE_MARGIN).into());
        lines.extend(rows.into_iter().map(|row| line(text[row].to_owned(), Role::Text)));
    }
    Some(Detail::new("exception \u{b7} Esc closes", lines))
}
