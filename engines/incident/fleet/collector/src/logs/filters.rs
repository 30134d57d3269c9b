//! Compiles the filters of a query.

use std::sync::Arc;

use jiff::tz::TimeZone;
use qd_core::{Fields, Filter, Schema, TimeContext, Timestamp, TypedValue, ValueRef, filter::FieldType};
use qd_logs_condition::AuditedFilter;
use qd_logs_view::{Entry, FilterKind, FilterProblem, ObservedFilter, Predicate, SharedPredicate, View, from_filter};

use super::Error;
use crate::protocol::LogQuery;

const HOST: &str = "host";

/// Returns the fields that the entries of every log have.
pub fn schema() -> Schema {
    qd_logs_view::schema().with(HOST, FieldType::Keyword, "the host's name in the fleet")
}

/// The compiled filters of a query.
pub struct Filters {
    predicates: Vec<(FilterKind, String, SharedPredicate)>,
    audits: Vec<Arc<AuditedFilter>>,
    /// The time before which no entry matches.
    pub since: Option<Timestamp>,
    /// Whether any filter has a time bound.
    pub(super) has_bounds: bool,
    /// The time and zone against which the filters were compiled.
    pub(super) now: TimeContext,
}

/// A filter that compares the field `host`.
struct HostFilter {
    filter: ObservedFilter,
    host: String,
}

impl Predicate for HostFilter {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        self.filter.matches(&WithHost(entry, &self.host))
    }

    fn problem(&self) -> Option<FilterProblem> {
        self.filter.problem()
    }
}

struct WithHost<'a, 'e>(&'a Entry<'e>, &'a str);

impl Fields for WithHost<'_, '_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        self.typed_field(name).map(TypedValue::value)
    }

    fn typed_field(&self, name: &str) -> Option<TypedValue<'_>> {
        if name == HOST {
            Some(TypedValue::declared(ValueRef::Str(self.1)))
        } else {
            self.0.typed_field(name)
        }
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.0.search(found)
    }

    fn time(&self) -> Option<Timestamp> {
        self.0.time()
    }
}

impl Filters {
    /// Compiles a query's filters. qd calls it too, to refuse a query before any host is asked.
    pub fn new(query: &LogQuery) -> Result<Self, Error> {
        let zone = jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(&query.zone);
        let now = TimeContext {
            at: query.now,
            zone: zone.unwrap_or(TimeZone::UTC),
        };
        let mut filters = Self {
            predicates: Vec::new(),
            audits: Vec::new(),
            now: now.clone(),
            since: None,
            has_bounds: false,
        };
        for (kind, texts) in [(FilterKind::In, &query.filters), (FilterKind::Out, &query.exclusions)] {
            for text in texts {
                let predicate = filters.compile(kind, text, &query.host, &now)?;
                filters.predicates.push((kind, text.clone(), predicate));
            }
        }
        Ok(filters)
    }

    fn compile(
        &mut self,
        kind: FilterKind,
        text: &str,
        host: &str,
        now: &TimeContext,
    ) -> Result<SharedPredicate, Error> {
        let invalid = |reason: &str| Error::Filter(reason.to_owned());
        let first =
            |all: Vec<qd_core::filter::Diagnostic>| invalid(&all.first().map(ToString::to_string).unwrap_or_default());
        if qd_logs_condition::program(text).is_some() {
            return Err(invalid("VRL is unsupported across hosts"));
        }
        let filter = Filter::checked(text, &schema(), now).map_err(first)?;
        if !filter.sort().is_empty() || filter.limit().is_some() {
            return Err(invalid("sort: and limit: are unsupported across hosts"));
        }
        self.has_bounds |= filter.window() != (None, None);
        self.since = self.since.max(filter.window().0.filter(|_| kind == FilterKind::In));
        let has_host = filter.compared_fields().iter().any(|field| field.name == HOST);
        match (qd_logs_patterns::compile_filter(text, now), has_host) {
            (Some(_), true) => return Err(invalid("host: cannot be combined with @pattern: in one filter")),
            (Some(result), false) => return result.map_err(first),
            (None, true) => {
                let (filter, host) = (ObservedFilter::new(filter), host.to_owned());
                return Ok(Arc::new(HostFilter { filter, host }));
            }
            (None, false) => {}
        }
        let Some(audit) = AuditedFilter::new(text, now).filter(|_| kind == FilterKind::In) else {
            return Ok(from_filter(filter));
        };
        self.audits.push(Arc::clone(&audit));
        Ok(audit)
    }

    pub(super) fn apply(&self, view: &View, query: &LogQuery) -> Result<(), Error> {
        for (kind, text, predicate) in &self.predicates {
            view.add_filter(*kind, text, Arc::clone(predicate), true)?;
        }
        view.set_level(query.level);
        Ok(())
    }

    /// Returns a possible mistake, unless there is a probable one.
    pub(super) fn warning(&self) -> Option<String> {
        self.audits
            .iter()
            .find_map(|audit| audit.warning())
            .filter(|_| self.mistake().is_none())
    }

    /// Returns the probable mistake in a filter that has matched nothing.
    pub(super) fn mistake(&self) -> Option<String> {
        self.audits.iter().find_map(|audit| audit.mistake())
    }
}
