//! Selects images, volumes, networks and stopped containers. A removal never selects more than the list shows.

#[cfg(test)]
mod tests;

use qd_core::{
    Bytes, Fields, Filter, Schema, TimeContext, Timestamp, ValueRef,
    filter::{Diagnostic, Expr, FieldType, Op, TermKind, Test},
};

use super::{Purpose, compile, invalid, tokens::Token};
use crate::{
    Resource, ResourceKind,
    resource::{STATUSES, without_algorithm},
};

const SHORT_ID_DIGITS: usize = 12;
const MIN_UNIX_TIME_DIGITS: usize = 9;

/// Returns the term for Docker's `until=`, or for the start of an ID.
pub(super) fn translate(token: &Token<'_>) -> Option<String> {
    if let Some(time) = token.text.strip_prefix("until=") {
        let is_unix = time.len() >= MIN_UNIX_TIME_DIGITS && time.bytes().all(|byte| byte.is_ascii_digit());
        return Some(format!("created:<{}{time}", if is_unix { "@" } else { "" }));
    }
    let key = ["id:", "id=", "id!="]
        .into_iter()
        .find(|key| token.text.starts_with(key))?;
    let id = without_algorithm(&token.text[key.len()..]);
    let min_digits = if token.is_negated || key == "id!=" {
        1
    } else {
        SHORT_ID_DIGITS
    };
    (id.len() >= min_digits && id.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| format!("{key}{id}*"))
}

fn schema() -> Schema {
    let keywords = [
        "kind",
        "id",
        "name",
        "status",
        "source",
        "endpoint",
        "driver",
        "mountpoint",
    ];
    (keywords.into_iter().fold(Schema::empty(), |schema, name| {
        schema.with(name, FieldType::Keyword, "")
    }))
    .with("size", FieldType::Bytes, "")
    .with("created", FieldType::Time, "")
    .with("anonymous", FieldType::Bool, "")
    .with("dangling", FieldType::Bool, "")
    .with_prefix("label.")
    .with_prefix("labels.")
    .with_values("kind", ["container", "image", "volume", "network"])
    .with_values("status", STATUSES)
    .with_values("source", ["docker", "podman", "docker-user", "podman-user"])
}

fn label<'a>(resource: &'a Resource, field: &str) -> Option<&'a String> {
    resource
        .labels
        .get(field.strip_prefix("label.").or(field.strip_prefix("labels."))?)
}

/// One way to read a resource as a row. An image has one for each of its tags.
struct ResourceRow<'a> {
    resource: &'a Resource,
    name: &'a str,
    endpoint: String,
    /// Whether words match more than the name. In a removal, such a match can only exclude.
    searches_details: bool,
}

impl<'a> ResourceRow<'a> {
    fn new(resource: &'a Resource, name: &'a str, searches_details: bool) -> Self {
        Self {
            resource,
            name,
            endpoint: resource.endpoint.to_string(),
            searches_details,
        }
    }
}

impl Fields for ResourceRow<'_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let one = self.resource;
        Some(match name {
            "kind" => ValueRef::Str(one.kind.as_str()),
            "id" => ValueRef::Str(&one.id),
            "name" => ValueRef::Str(self.name),
            "status" => ValueRef::Str(one.status()),
            "source" => ValueRef::Str(one.source),
            "endpoint" => ValueRef::Str(&self.endpoint),
            "driver" => ValueRef::Str(one.driver.as_ref()?),
            "mountpoint" => ValueRef::Str(one.mountpoint.as_ref()?),
            "size" => ValueRef::Bytes(Bytes(one.size?)),
            "created" => ValueRef::Time(one.created?),
            "anonymous" => ValueRef::Bool(one.is_anonymous),
            "dangling" if one.kind == ResourceKind::Image => ValueRef::Bool(one.status() == "dangling"),
            "dangling" => ValueRef::Bool(one.status() == "unused"),
            _ => ValueRef::Str(label(one, name)?),
        })
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        // The directory is left out, since that of every volume ends with `_data`.
        let one = self.resource;
        let columns = [one.kind.as_str(), one.status(), one.source]
            .into_iter()
            .chain(one.driver.as_deref());
        let mut details = columns.chain([&one.id].into_iter().chain(&one.search_texts).map(String::as_str));
        found(self.name) || self.searches_details && details.any(found)
    }

    fn time(&self) -> Option<Timestamp> {
        self.resource.created
    }
}

/// Returns an expression and all those within it.
fn nodes(expr: &Expr) -> Vec<&Expr> {
    let inner = match expr {
        Expr::And(list) | Expr::Or(list) => &list[..],
        Expr::Not(inner) => std::slice::from_ref(&**inner),
        Expr::All | Expr::Term(_) => &[],
    };
    [expr].into_iter().chain(inner.iter().flat_map(nodes)).collect()
}

fn is_exclusion(expr: &Expr) -> bool {
    match expr {
        Expr::Term(term) => matches!(
            term.kind,
            TermKind::Field {
                test: Test::Compare(Op::Ne, _),
                ..
            }
        ),
        other => matches!(other, Expr::Not(_)),
    }
}

/// Returns the reason why a removal refuses a term that a list accepts.
fn removal_refusal(expr: &Expr, resources: &[Resource]) -> Option<String> {
    let Expr::Term(term) = expr else { return None };
    let value = match &term.kind {
        TermKind::Field { name, .. }
            if name.starts_with("labels.")
                && !resources.is_empty()
                && resources.iter().all(|one| label(one, name).is_none()) =>
        {
            return Some(format!(
                "unknown field `{name}`; label=NAME and label!=NAME accept a label that nothing has"
            ));
        }
        TermKind::Text(glob)
        | TermKind::Field {
            test: Test::Is(glob), ..
        } => glob.parts().join("*"),
        TermKind::Fuzzy(text)
        | TermKind::Field {
            test: Test::Fuzzy(text) | Test::Compare(_, text),
            ..
        } => text.clone(),
        _ => return None,
    };
    if value.is_empty() {
        return Some("a term has an empty value".to_owned());
    }
    (value.contains([',', '|', '\'']))
        .then(|| format!("ambiguous value `{value}`: write one term for each value, or a /regex/"))
}

/// A filter of [`Resource`]s, with the fields of [`Resource::to_json`] and Docker's `label`, `until` and `dangling`.
#[derive(Debug, Clone)]
pub struct ResourceFilter {
    filter: Filter,
    is_removal: bool,
    /// Whether all tags of an image must match instead of any, so that no tag brings in one that was not selected.
    needs_all_tags: bool,
}

impl ResourceFilter {
    /// Compiles the conjunction of filters for a list. The spans of errors refer to the texts, joined by blanks.
    pub fn for_list(filters: &[String], now: &TimeContext) -> Result<Self, Vec<Diagnostic>> {
        let filter = compile(filters, Purpose::ListResources, &schema(), now)?;
        let needs_all_tags = nodes(&filter.query().expr).into_iter().any(is_exclusion);
        Ok(Self {
            filter,
            is_removal: false,
            needs_all_tags,
        })
    }

    /// Compiles filters for the removal of some of `resources`. Also refuses empty and ambiguous forms, and `limit:`.
    pub fn for_removal(filters: &[String], resources: &[Resource], now: &TimeContext) -> Result<Self, Vec<Diagnostic>> {
        let filter = compile(filters, Purpose::RemoveResources, &schema().with_strict_syntax(), now)?;
        if filter.limit().is_some() {
            let message = "limit: is unsupported for a removal, since excluding one item would select another; select by name, id, size or time";
            return Err(invalid(filters, message.to_owned()));
        }
        match nodes(&filter.query().expr)
            .into_iter()
            .find_map(|expr| removal_refusal(expr, resources))
        {
            Some(message) => Err(invalid(filters, message)),
            None => Ok(Self {
                filter,
                is_removal: true,
                needs_all_tags: true,
            }),
        }
    }

    /// Returns whether the filter tests a value that is unknown, so that neither it nor its negation holds.
    fn is_undecided(&self, one: &Resource) -> bool {
        let is_unknown = |field: &str| match field {
            "size" => one.size.is_none() && one.kind != ResourceKind::Network,
            "created" => one.created.is_none(),
            _ => label(one, field).is_some_and(|value| value.contains(qd_redact::MARKER)),
        };
        self.filter.window() != (None, None) && is_unknown("created")
            || self.filter.compared_fields().iter().any(|field| is_unknown(field.name))
    }

    fn matches(&self, one: &Resource) -> bool {
        let has_match = |name: &String| {
            let matches = |searches_details| self.filter.matches(&ResourceRow::new(one, name, searches_details));
            matches(true) && (!self.is_removal || matches(false))
        };
        let mut names = [&one.name].into_iter().chain(one.tags.iter().skip(1));
        !self.is_undecided(one)
            && if self.needs_all_tags {
                names.all(has_match)
            } else {
                names.any(has_match)
            }
    }

    /// Returns the matches in the order of `sort:` and up to `limit:`, without the steps of builds.
    #[must_use]
    pub fn select<'a>(&self, resources: &'a [Resource]) -> Vec<&'a Resource> {
        let matches = resources.iter().filter(|one| !one.is_hidden() && self.matches(one));
        let mut rows = Vec::from_iter(matches.map(|one| ResourceRow::new(one, &one.name, false)));
        rows.sort_by(|a, b| self.filter.compare(a, b));
        rows.truncate(
            self.filter
                .limit()
                .and_then(|limit| limit.try_into().ok())
                .unwrap_or(usize::MAX),
        );
        rows.into_iter().map(|row| row.resource).collect()
    }
}
