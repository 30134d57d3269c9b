//! Describes the data and the settings that a change of a workload loses.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use serde_json::Value;

use crate::discovery::{array, text};

const MAX_NAMES: usize = 12;

/// Joins the first of `total` names, and counts the others.
fn first_names(names: impl Iterator<Item = impl ToString>, total: usize) -> String {
    let mut list = Vec::from_iter(names.take(MAX_NAMES).map(|name| name.to_string())).join(", ");
    list.extend((total > MAX_NAMES).then(|| format!(" and {} more", total - MAX_NAMES)));
    list
}

/// Joins names for a sentence, or returns `None` if there are none.
pub(crate) fn name_list(names: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let names = Vec::from_iter(names);
    let total = names.len();
    (total > 0).then(|| first_names(names.into_iter(), total))
}

pub(crate) fn deleted_claims_note(names: &str) -> String {
    format!("These volume claims are deleted, and their data unless the volume is retained: {names}.")
}

/// Lists the claims that a StatefulSet's templates give to some of its replicas, which are counted from 0.
pub(crate) fn claims_of_replicas(set: &Value, replicas: Range<u64>) -> Option<String> {
    let (name, templates) = (
        text(&set["metadata"]["name"]),
        array(&set["spec"]["volumeClaimTemplates"]),
    );
    let start = set["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    let total = (replicas.end.saturating_sub(replicas.start) as usize).saturating_mul(templates.len());
    let claims = replicas.flat_map(|index| {
        let prefixes = templates.iter().map(|template| text(&template["metadata"]["name"]));
        prefixes.map(move |prefix| format!("{prefix}-{name}-{}", start.saturating_add(index)))
    });
    (total > 0).then(|| first_names(claims, total))
}

/// Names the volumes of a pod's spec that do not outlive the pod.
pub(crate) fn local_data_note(spec: &Value) -> Option<String> {
    let describe = |volume: &Value| {
        let kind = ["emptyDir", "ephemeral"]
            .into_iter()
            .find(|kind| volume[kind].is_object())?;
        Some(format!("{} ({kind})", text(&volume["name"])))
    };
    let names = name_list(array(&spec["volumes"]).iter().filter_map(describe))?;
    Some(format!("A removed pod loses the data in {names}."))
}

type Entries<'a> = BTreeMap<&'a str, &'a Value>;

fn by_name<'a>(object: &'a Value, lists: &[&str]) -> Entries<'a> {
    let entries = lists.iter().flat_map(|list| array(&object[list]));
    entries.map(|entry| (text(&entry["name"]), entry)).collect()
}

fn fields<'a>(object: &'a Value, except: &[&str]) -> Entries<'a> {
    let all = object
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.as_str(), value));
    all.filter(|(key, _)| !except.contains(key)).collect()
}

/// Returns phrases such as `removes env A, B`. `prefix` comes before the names.
fn differences(prefix: &str, old: &Entries<'_>, new: &Entries<'_>) -> Vec<String> {
    let keys = BTreeSet::from_iter(old.keys().chain(new.keys()).copied());
    let verb_for = |key: &str| match (old.get(key), new.get(key)) {
        (_, None) => Some("removes"),
        (None, _) => Some("adds"),
        (old, new) => (old != new).then_some("changes"),
    };
    let phrase = |verb| {
        let names = name_list(keys.iter().filter(|key| verb_for(key) == Some(verb)))?;
        Some(format!("{verb} {prefix}{names}"))
    };
    ["removes", "changes", "adds"].into_iter().filter_map(phrase).collect()
}

/// Describes the step from one pod template to another. Values are left out, since they may be secret.
pub(crate) fn template_changes(old: &Value, new: &Value) -> Vec<String> {
    let (mut notes, specs) = (Vec::new(), [&old["spec"], &new["spec"]]);
    let mut add = |subject: &str, parts: &[(&str, [Entries<'_>; 2])]| {
        let phrases = Vec::from_iter(
            parts
                .iter()
                .flat_map(|(prefix, [old, new])| differences(prefix, old, new)),
        );
        notes.extend((!phrases.is_empty()).then(|| format!("In {subject}, it {}.", phrases.join("; "))));
    };
    let [mut removed, mut added] = specs.map(|spec| by_name(spec, &["containers", "initContainers"]));
    removed.retain(|name, old| {
        let Some(new) = added.remove(name) else { return true };
        let variables = [*old, new].map(|container| by_name(container, &["env"]));
        let others = [*old, new].map(|container| fields(container, &["env"]));
        add(&format!("container {name}"), &[("env ", variables), ("", others)]);
        false
    });
    let metadata =
        |key: &str| [old, new].map(|template| fields(&template["metadata"][key], &[crate::rollout::RESTARTED_AT]));
    add(
        "the pod",
        &[
            ("container ", [removed, added]),
            ("volume ", specs.map(|spec| by_name(spec, &["volumes"]))),
            (
                "",
                specs.map(|spec| fields(spec, &["containers", "initContainers", "volumes"])),
            ),
            ("label ", metadata("labels")),
            ("annotation ", metadata("annotations")),
        ],
    );
    notes
}
