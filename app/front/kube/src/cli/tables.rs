//! The tables of `qd kube`, as text or JSON.

use std::{collections::HashMap, sync::Arc};

use qd_command::{Failure, filter, guard::is_redacting, output, redact};
use qd_core::Timestamp;
use qd_kube::{Listing, Manifest, Resource, Row, Table};
use qd_os::text::escape_line;
use serde_json::{Map, Value, json};

use super::{KubeArgs, OutputFormat, cluster::check_errors};

type SelectedRows<'a> = (&'a Table, Vec<Arc<Row>>);

/// As [`Table::select`], but the filter receives redacted cells.
fn select_redacted(table: &Table, rows: &mut Vec<Arc<Row>>, filter: &qd_core::Filter, now: qd_core::Timestamp) {
    table.select(rows, &qd_core::Filter::default(), now);
    rows.retain(|row| redact::matches(filter, &table.fields(row, now)));
    rows.sort_by(|a, b| redact::compare(filter, &table.fields(a, now), &table.fields(b, now)));
    rows.truncate(qd_command::rows::row_limit(filter));
}

/// Returns the tables that have matching rows, with those.
pub(super) fn select<'a>(listing: &'a Listing, args: &KubeArgs) -> Result<Vec<SelectedRows<'a>>, Failure> {
    let now = qd_kit::now().at;
    let filters = Vec::from_iter(listing.tables.iter().map(|table| args.filter.compile(&table.schema())));
    let (mut selected, mut skipped, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
    for (table, filter) in listing.tables.iter().zip(filters) {
        let rows = filter.and_then(|filter| {
            let mut rows = table.rows.clone();
            if is_redacting() {
                select_redacted(table, &mut rows, &filter.at(now), now);
            } else {
                table.select(&mut rows, &filter, now);
            }
            if rows.is_empty() {
                filter::refuse_doubtful(&filter)?;
            }
            Ok(rows)
        });
        match rows {
            Ok(rows) => selected.push((table, rows)),
            Err(failure) => {
                skipped.extend((!table.rows.is_empty()).then_some(&*table.resource.name));
                refusals.push(failure);
            }
        }
    }
    if let Some(failure) = refusals.into_iter().next().filter(|_| selected.is_empty()) {
        return Err(failure);
    } else if !skipped.is_empty() {
        output::print_stderr(&format!("the filter does not apply to {}", skipped.join(", ")));
    }
    selected.retain(|(_, rows)| !rows.is_empty());
    Ok(selected)
}

fn labels(object: &Manifest) -> String {
    let labels = object.json["metadata"]["labels"].as_object().into_iter().flatten();
    let pairs = labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    escape_line(&pairs.reduce(|a, b| a + "," + &b).unwrap_or_else(|| "<none>".to_owned()))
}

/// Prints the matching rows, and then fails if some could not be read. `namespace` is empty for all. `objects` has the
/// order for `--sort-by` and the labels for `--show-labels`.
pub(super) fn print(listing: &Listing, objects: &[Manifest], args: &KubeArgs, namespace: &str) -> Result<(), Failure> {
    let (now, mut selected) = (qd_kit::now().at, select(listing, args)?);
    let positions: HashMap<_, _> = objects.iter().map(|item| item.object.path()).zip(0_usize..).collect();
    let position = |table: &Table, row: &Row| positions.get(&table.object(row).path()).copied();
    for (table, rows) in selected.iter_mut().filter(|_| args.verb.sort_by.is_some()) {
        rows.sort_by_cached_key(|row| position(table, row));
    }
    let rows = selected
        .iter()
        .flat_map(|(table, rows)| rows.iter().map(move |row| (*table, &**row)));
    if args.json && !listing.tables.is_empty() {
        output::print_json(&rows.map(|(table, row)| row_json(table, row, now)).collect::<Value>());
    } else if selected.is_empty() && listing.errors.is_empty() {
        let is_namespaced = !namespace.is_empty() && listing.tables.iter().any(|table| table.resource.is_namespaced);
        let place = if is_namespaced {
            &format!(" in namespace {namespace}")
        } else {
            ""
        };
        let noun = match &*listing.tables {
            [table] => &table.resource.name,
            _ => "resources",
        };
        output::print_stderr(&format!("no {noun} found{place}"));
    } else if args.output == Some(OutputFormat::Name) {
        let line =
            |(table, row): (&Table, &Row)| format!("{}{}\n", type_prefix(&table.resource), escape_line(row.name()));
        output::print_data(&String::from_iter(rows.map(line)));
    } else {
        let is_wide = args.wide || args.output == Some(OutputFormat::Wide);
        let text = selected.iter().map(|(table, rows)| {
            let has_usage = table.columns.iter().any(|column| column.is_usage());
            let mut columns = Vec::from_iter(table.columns.iter().enumerate());
            columns.retain(|(_, column)| {
                is_wide
                    || column.is_usage()
                    || !column.is_wide && (!has_usage || ["name", "namespace"].contains(&&*column.field))
            });
            let mut header = Vec::from_iter(
                columns
                    .iter()
                    .map(|(_, column)| escape_line(&column.title.to_uppercase())),
            );
            header.extend(args.verb.show_labels.then(|| "LABELS".to_owned()));
            let name_column = table
                .columns
                .iter()
                .position(|it| listing.has_several_types && it.field == "name");
            let prefix = type_prefix(&table.resource);
            let cell = |row: &Row, column: usize| {
                let prefix = if Some(column) == name_column { &prefix } else { "" };
                format!("{prefix}{}", escape_line(&row.text(column, now)))
            };
            let cells = |row: &Row| {
                let labels = || position(table, row).map_or("-".to_owned(), |index| labels(&objects[index]));
                Vec::from_iter(
                    columns
                        .iter()
                        .map(|(index, _)| cell(row, *index))
                        .chain(args.verb.show_labels.then(labels)),
                )
            };
            let text = output::table(&header, &Vec::from_iter(rows.iter().map(|row| cells(row))), 0..0);
            String::from_iter(text.split_inclusive('\n').skip(args.verb.no_headers.into()))
        });
        output::print_data(&Vec::from_iter(text).join("\n"));
    }
    check_errors(&listing.errors)
}

/// Returns the text that kubectl puts before a name: `pod/` or `deployment.apps/`.
fn type_prefix(resource: &Resource) -> String {
    let separator = if resource.group.is_empty() { "" } else { "." };
    escape_line(&format!(
        "{}{separator}{}/",
        resource.kind.to_lowercase(),
        resource.group
    ))
}

fn row_json(table: &Table, row: &Row, now: Timestamp) -> Value {
    let known = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let columns = table.columns.iter().enumerate();
    let cells: Map<_, _> = columns
        .map(|(index, column)| (column.field.clone(), known(&row.text(index, now)).into()))
        .collect();
    json!({
        "kind": table.resource.kind,
        "namespace": known(row.namespace()),
        "name": row.name(),
        "uid": known(&row.uid),
        "created": row.created.map(|time| time.to_string()),
        "health": row.health.as_str(),
        "columns": cells,
    })
}
