//! The tables of `qd kube`, as text or JSON.

use qd_command::{Failure, filter, output};
use qd_core::Timestamp;
use qd_kube::{Listing, Resource, Row, Table};
use qd_os::text::escape_line;
use serde_json::{Map, Value, json};

use super::{KubeArgs, OutputFormat};

/// Prints the matching rows, and then fails if some could not be read. `namespace` is empty for all.
pub(super) fn print(listing: &Listing, args: &KubeArgs, namespace: &str) -> Result<(), Failure> {
    let now = qd_kit::now().at;
    let filters = Vec::from_iter(listing.tables.iter().map(|table| args.filter.compile(&table.schema())));
    let (mut selected, mut skipped, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
    for (table, filter) in listing.tables.iter().zip(filters) {
        let rows = filter.and_then(|filter| {
            let mut rows = table.rows.clone();
            table.select(&mut rows, &filter, now);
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
            let columns = Vec::from_iter(table.columns.iter().filter(|column| is_wide || !column.is_wide));
            let header = Vec::from_iter(columns.iter().map(|column| escape_line(&column.title.to_uppercase())));
            let name_column = columns
                .iter()
                .position(|it| listing.has_several_types && it.field == "name");
            let prefix = type_prefix(&table.resource);
            let cell = |row: &Row, column: usize| {
                let prefix = if Some(column) == name_column { &prefix } else { "" };
                format!("{prefix}{}", escape_line(&row.text(column, now)))
            };
            let cells = |row: &Row| Vec::from_iter((0..header.len()).map(|column| cell(row, column)));
            output::table(&header, &Vec::from_iter(rows.iter().map(|row| cells(row))), 0..0)
        });
        output::print_data(&Vec::from_iter(text).join("\n"));
    }
    match Vec::from_iter(listing.errors.iter().map(|error| escape_line(&error.to_string()))) {
        errors if errors.is_empty() => Ok(()),
        errors => Err(Failure::failed(errors.join("\n"))),
    }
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
