//! Distinguishes a filter that matches nothing from one that is mistyped. A log's fields are known only once it is read.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use qd_core::{
    Fields, Filter, TimeContext,
    filter::{Expr, FieldType, Query, TermKind, Test},
};
use qd_logs_view::{Entry, FilterProblem, Predicate, SharedPredicate, from_filter, schema};

/// The number of entries whose field names are offered as choices.
const MAX_SAMPLED_ENTRIES: usize = 200;

struct WantedField {
    name: String,
    is_also_text: bool,
    is_seen: AtomicBool,
}

impl WantedField {
    fn is_awaited(&self, has_matched: bool) -> bool {
        !(self.is_seen.load(Relaxed) || has_matched && self.is_also_text)
    }
}

/// A term that may have been meant to search inside a field: `agent:bot` or `agent~bot`.
struct PartialSearch {
    name: String,
    text: String,
    has_tilde: bool,
}

impl PartialSearch {
    fn from_expr(expr: &Expr) -> Option<Self> {
        let Expr::Term(term) = expr else { return None };
        let (name, text, has_tilde) = match &term.kind {
            TermKind::Text(glob) => {
                let (name, text) = glob.as_literal()?.split_once('~')?;
                (name.trim_end_matches('='), text.trim_matches(['=', '/']), true)
            }
            TermKind::Field {
                name,
                test: Test::Is(glob),
                ..
            } if schema().get(name).is_none() => (name.as_str(), glob.as_literal()?, false),
            _ => return None,
        };
        let (name, text) = (name.to_owned(), text.to_lowercase());
        (has_tilde || text.chars().all(char::is_alphabetic)).then_some(Self { name, text, has_tilde })
    }

    fn advice(&self, entry: &Entry<'_>) -> Option<String> {
        let (Self { name, text, .. }, value) = (self, entry.value(&self.name)?.text().to_lowercase());
        (self.has_tilde || value != *text && value.contains(text))
            .then(|| format!("nothing matched; to search inside the field, write {name}:/{text}/"))
    }
}

/// A predicate that also notes whether the entries have the fields that it compares.
pub struct AuditedFilter {
    filter: Filter,
    predicate: SharedPredicate,
    wanted: Vec<WantedField>,
    searches: Vec<PartialSearch>,
    advice: OnceLock<String>,
    has_matched: AtomicBool,
    sampled: AtomicUsize,
    names: Mutex<BTreeSet<String>>,
}

impl AuditedFilter {
    /// Returns `None` for a filter that needs no audit: one that is invalid, is VRL, or uses only fields of all logs.
    pub fn new(text: &str, now: &TimeContext) -> Option<Arc<Self>> {
        let schema = schema();
        let filter = Filter::checked(text, &schema, now)
            .ok()
            .filter(|_| crate::program(text).is_none())?;
        let undeclared = filter
            .compared_fields()
            .into_iter()
            .filter(|field| schema.get(field.name).is_none());
        let wanted = Vec::from_iter(undeclared.map(|field| WantedField {
            name: field.name.to_owned(),
            is_also_text: field.is_also_text,
            is_seen: AtomicBool::new(false),
        }));
        let searches = Vec::from_iter(filter.query().conjuncts().iter().filter_map(PartialSearch::from_expr));
        if wanted.is_empty() && searches.is_empty() && filter.warnings().is_empty() {
            return None;
        }
        Some(Arc::new(Self {
            predicate: from_filter(filter.clone()),
            filter,
            wanted,
            searches,
            advice: OnceLock::new(),
            has_matched: AtomicBool::new(false),
            sampled: AtomicUsize::new(0),
            names: Mutex::default(),
        }))
    }

    fn known_fields(&self) -> qd_core::Schema {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names
            .iter()
            .fold(schema(), |all, name| all.with(name.clone(), FieldType::Any, ""))
    }

    /// Returns a warning for a filter that is possibly mistaken: `ip=x`, which is also text, matched nothing and names no
    /// field, or `-ip:x` matched only for lack of the field.
    pub fn warning(&self) -> Option<String> {
        let has_matched = self.has_matched.load(Relaxed);
        let unseen = self
            .wanted
            .iter()
            .find(|field| field.is_awaited(has_matched) && self.sampled.load(Relaxed) > 0);
        let advice = self.advice.get().filter(|_| !has_matched).cloned();
        unseen
            .map(|field| self.known_fields().unknown_field(&field.name))
            .or(advice)
    }

    /// Returns whether further entries can change neither the mistake nor the warning.
    fn is_settled(&self) -> bool {
        let has_matched = self.has_matched.load(Relaxed);
        (has_matched || self.sampled.load(Relaxed) >= MAX_SAMPLED_ENTRIES)
            && !self.wanted.iter().any(|field| field.is_awaited(has_matched))
    }

    /// Returns the probable mistake, if entries were tested and none matched.
    pub fn mistake(&self) -> Option<String> {
        if self.has_matched.load(Relaxed) || self.sampled.load(Relaxed) == 0 {
            return None;
        }
        let known = self.known_fields();
        let mut unseen = self.wanted.iter().filter(|field| !field.is_seen.load(Relaxed));
        // `token=abc` may be a search for text that is absent.
        let unknown = unseen.find(|field| !field.is_also_text || known.misspelt(&field.name).is_some());
        // Only the warnings about field names have suggestions, and the entries have settled those.
        let warning = self
            .filter
            .warnings()
            .iter()
            .find(|warning| warning.suggestions.is_empty());
        unknown
            .map(|field| known.unknown_field(&field.name))
            .or_else(|| warning.map(ToString::to_string))
    }
}

impl Predicate for AuditedFilter {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        let is_match = self.predicate.matches(entry);
        if is_match && !self.has_matched.load(Relaxed) {
            self.has_matched.store(true, Relaxed);
        }
        if self.is_settled() {
            return is_match;
        }
        for field in &self.wanted {
            if !field.is_seen.load(Relaxed) && entry.field(&field.name).is_some() {
                field.is_seen.store(true, Relaxed);
            }
        }
        if self.sampled.load(Relaxed) < MAX_SAMPLED_ENTRIES {
            self.sampled.fetch_add(1, Relaxed);
            if let Some(advice) = self.searches.iter().find_map(|search| search.advice(entry)) {
                self.advice.get_or_init(|| advice);
            }
            let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
            entry.each_field(&mut |name, _| names.extend([name.to_owned()]));
        }
        is_match
    }

    fn problem(&self) -> Option<FilterProblem> {
        self.predicate.problem()
    }

    fn query(&self) -> Option<&Query> {
        self.predicate.query()
    }

    fn reads_time_or_level(&self) -> bool {
        self.predicate.reads_time_or_level()
    }

    fn rules_out(&self, text: &[u8]) -> bool {
        self.is_settled() && self.predicate.rules_out(text)
    }
}
