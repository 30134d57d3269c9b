//! The texts about a planned removal that the pane and `qd container prune` share.

use qd_container::{Resource, ResourceKind};
use qd_core::Bytes;
use qd_kit::format::plural;
use qd_os::text::escape_line;

pub(crate) const ALL_KINDS: [ResourceKind; 4] = [
    ResourceKind::Container,
    ResourceKind::Image,
    ResourceKind::Volume,
    ResourceKind::Network,
];

/// Counts resources by kind: `2 containers, 1 image`.
pub(crate) fn count(plan: &[Resource]) -> String {
    let counts = ALL_KINDS.map(|kind| (kind, plan.iter().filter(|one| one.kind == kind).count() as u64));
    let present = counts.iter().filter(|(_, count)| *count > 0);
    let text = Vec::from_iter(present.map(|(kind, count)| plural(*count, kind.as_str()))).join(", ");
    if text.is_empty() { "nothing".to_owned() } else { text }
}

/// Returns all tags of an image, or else the name.
pub(crate) fn names(resource: &Resource) -> String {
    match &resource.tags[..] {
        [] if resource.is_hidden() => "<build step>".to_owned(),
        [] => resource.name.clone(),
        tags => tags.join(" "),
    }
}

/// Identifies a resource in a message.
pub(crate) fn subject(resource: &Resource) -> String {
    let is_unnamed = resource.name.ends_with("<none>");
    let name = if is_unnamed {
        resource.short_id().to_owned()
    } else {
        names(resource)
    };
    escape_line(&format!("{} {name}", resource.kind.as_str()))
}

/// Returns the question before a removal, with what is lost.
pub(crate) fn question(plan: &[Resource]) -> String {
    let has = |kind| plan.iter().any(|one| one.kind == kind);
    let what = match plan {
        [one] => subject(one),
        all => count(all),
    };
    // A build step's size is part of its child's.
    let sizes = plan
        .iter()
        .filter(|one| !one.is_hidden())
        .map(|one| one.size.unwrap_or(0));
    let is_measured = (plan.iter()).all(|one| one.size.is_some() || one.kind == ResourceKind::Network);
    let size = Some(sizes.fold(0, u64::saturating_add)).filter(|size| is_measured && *size > 0);
    let size = size.map(|size| format!(" (up to {})", Bytes(size))).unwrap_or_default();
    let loss = match (has(ResourceKind::Volume), has(ResourceKind::Container)) {
        (true, true) => " The data in the volumes and the containers' logs and files are lost.",
        (true, false) => " The data is lost.",
        (false, true) => " The containers' logs and files outside volumes are lost.",
        (false, false) => "",
    };
    format!("remove {what}{size}?{loss}")
}

/// Returns the text that the user must type if a removal includes volumes: the name of one, or the number of several.
pub(crate) fn confirmation_text(plan: &[Resource]) -> Option<String> {
    match Vec::from_iter(plan.iter().filter(|one| one.kind == ResourceKind::Volume))[..] {
        [] => None,
        [one] if !one.is_anonymous => Some(escape_line(&one.name)),
        ref all => Some(plural(all.len() as u64, "volume")),
    }
}
