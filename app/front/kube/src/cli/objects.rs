//! The output that needs whole objects: `describe`, `-o yaml`, `-o json` and `--sort-by`.

use std::{cmp::Ordering, collections::HashMap};

use qd_command::{Failure, ResultExt, output};
use qd_core::kube_quantity::parse_quantity;
use qd_kube::{Description, Manifest, Operation, Reply, Selection, format_age, to_yaml};
use qd_os::text::escape_line;
use serde_json::{Value, json};

use super::{
    KubeArgs, OutputFormat,
    cluster::{Cluster, check_errors, unexpected_reply},
    tables,
};

const LABEL_WIDTH: usize = 14;

/// Sorts by a JSONPath of fields and indexes, such as `.status.containerStatuses[0].restartCount`.
pub(super) fn sort(items: &mut [Manifest], path: &str) -> Result<(), Failure> {
    let parts = path.split(['{', '}', '.', '[', ']']).filter(|part| !part.is_empty());
    let pointer = String::from_iter(parts.map(|part| format!("/{part}")));
    if !items.is_empty() && items.iter().all(|item| item.json.pointer(&pointer).is_none()) {
        return Err(Failure::usage(format!(
            "invalid --sort-by `{path}`: field not found; expected one such as .metadata.name, or use --filter sort:COLUMN"
        )));
    }
    let number = |value: &Value| {
        value
            .as_f64()
            .or_else(|| parse_quantity(value.as_str()?))
            .filter(|it| it.is_finite())
    };
    items.sort_by(|a, b| {
        let [a, b] = [a, b].map(|item| {
            item.json
                .pointer(&pointer)
                .map(|value| (number(value), value.as_str(), value.as_bool()))
        });
        a.partial_cmp(&b).unwrap_or(Ordering::Equal)
    });
    Ok(())
}

/// Redacts objects under `qd --redact`. In YAML, the lines of a command's arguments would lack their context.
fn redact(items: &mut [Manifest]) -> Result<(), Failure> {
    let Some(redactor) = qd_command::redact::redactor() else {
        return Ok(());
    };
    for item in items {
        let redacted = redactor.json(item.json.to_string().as_bytes(), &|_| false);
        item.json = serde_json::from_slice(&redacted.unwrap_or_default()).context("cannot redact the object")?;
    }
    Ok(())
}

/// Prints one named object, or else a `List`, as kubectl does.
pub(super) fn print(cluster: &Cluster, args: &KubeArgs, selection: &Selection) -> Result<(), Failure> {
    let found = cluster.wait(qd_kube::fetch_manifests(&cluster.client, selection))?;
    let mut items = found.items;
    redact(&mut items)?;
    if items.is_empty() {
        check_errors(&found.errors)?;
    }
    if !args.filter.text()?.trim().is_empty() {
        let listing = cluster.wait(qd_kube::fetch_selection(&cluster.client, selection))?;
        check_errors(&listing.errors)?;
        let mut by_path: HashMap<_, _> = items.into_iter().map(|item| (item.object.path(), item)).collect();
        let selected = tables::select(&listing, args)?;
        let paths = selected
            .iter()
            .flat_map(|(table, rows)| rows.iter().map(|row| table.object(row).path()));
        items = paths.filter_map(|path| by_path.remove(&path)).collect();
    }
    if let Some(path) = &args.verb.sort_by {
        sort(&mut items, path)?;
    }
    if items.iter().any(|item| item.object.resource.is("secrets")) {
        output::print_stderr(
            "the values and annotations of Secrets are masked, so this is no backup; v in the pane reveals them",
        );
    }
    let document = match Vec::from_iter(items.into_iter().map(|item| item.json)) {
        mut items if items.len() == 1 && selection.names().len() == 1 => items.remove(0),
        items => json!({"apiVersion": "v1", "items": items, "kind": "List", "metadata": {"resourceVersion": ""}}),
    };
    if args.output == Some(OutputFormat::Yaml) {
        output::print_data(&to_yaml(&document));
    } else {
        output::print_json(&format_args!("{document:#}"));
    }
    check_errors(&found.errors)
}

pub(super) fn describe(args: &KubeArgs, operands: &[String]) -> Result<(), Failure> {
    if operands.is_empty() {
        return Err(Failure::usage(
            "expected TYPE [NAME…] or TYPE/NAME: qd kube describe pod web-0",
        ));
    }
    let (selection, cluster) = (args.selection(operands)?, Cluster::connect(args)?);
    let mut found = cluster.require(&selection).or_else(|failure| {
        // kubectl takes a name that no object has as a prefix.
        let [kind, prefix] = operands else { return Err(failure) };
        let mut all = cluster
            .require(&args.selection(std::slice::from_ref(kind))?)
            .unwrap_or_default();
        all.retain(|item| !kind.contains('/') && item.object.name.starts_with(prefix));
        if all.is_empty() { Err(failure) } else { Ok(all) }
    })?;
    redact(&mut found)?;
    let mut errors = Vec::new();
    for (index, item) in found.iter().enumerate() {
        match cluster.run(&item.object, Operation::Describe) {
            Ok(Reply::Description(description)) => {
                output::print(if index == 0 { "" } else { "\n\n" });
                output::print_data(&(summary(item, &description) + &events(&description)));
            }
            Ok(_) => return Err(unexpected_reply()),
            Err(failure) => errors.push(failure.text),
        }
    }
    check_errors(&errors)
}

fn title(label: &str) -> String {
    let mut title = escape_line(label) + ":";
    title.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    title
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

/// Formats the pane's summary, and then the fields that it leaves out.
fn summary(Manifest { object, json, .. }: &Manifest, description: &Description) -> String {
    let identity = [
        ("name", &object.name),
        ("namespace", &object.namespace),
        ("kind", &object.resource.kind),
    ];
    let mut text = String::new();
    for (label, value) in identity
        .into_iter()
        .chain(description.facts.iter().map(|fact| (fact.label, &fact.value)))
    {
        let mut label = title(label);
        text.extend(
            value
                .lines()
                .map(|line| format!("{:LABEL_WIDTH$} {}\n", std::mem::take(&mut label), escape_line(line))),
        );
    }
    let mut rest = json.as_object().cloned().unwrap_or_default();
    let mut annotations = json["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    rest.extend((!annotations.is_empty()).then(|| ("annotations".to_owned(), annotations.into())));
    rest.retain(|key, _| !["apiVersion", "kind", "metadata"].contains(&&**key));
    if let Some(Value::Object(status)) = rest.get_mut("status") {
        status.retain(|key, _| key != "images" && !key.ends_with("ontainerStatuses"));
    }
    text.extend(
        rest.iter()
            .map(|(key, value)| format!("{}\n{}", title(key), indented(&to_yaml(value)))),
    );
    text
}

fn events(description: &Description) -> String {
    let (now, label) = (qd_kit::now().at, "Events:");
    let events = match &description.events {
        Ok(events) if events.is_empty() => return format!("{label:LABEL_WIDTH$} <none>\n"),
        Ok(events) => events,
        Err(error) => return format!("{label:LABEL_WIDTH$} unknown: {}\n", escape_line(&error.to_string())),
    };
    let rows = events.iter().rev().map(|event| {
        let kind = if event.is_warning() { "Warning" } else { "Normal" };
        let age = event.time().map_or("-".to_owned(), |time| format_age(now.since(time)));
        [kind, &event.reason, &age, &event.count().to_string(), &event.message]
            .map(escape_line)
            .into()
    });
    let table = output::table(
        &["TYPE", "REASON", "AGE", "COUNT", "MESSAGE"],
        &Vec::from_iter(rows),
        0..0,
    );
    format!("{label}\n{}", indented(&table))
}
