//! Decides whether a rule's filter can match the records of a source at all.

use qd_core::filter::{Expr, Query, Span, TermKind};
use qd_core::{Filter, Instant, Record, Severity, SourceId, TimeContext};

/// Returns false if the filter's `source:` terms exclude every record of this source.
#[must_use]
pub fn admits_source(filter: &Filter, source: &str, now: &TimeContext) -> bool {
    let record = Record::build(&SourceId::new(source), Instant::default(), Severity::Info).finish();
    outcome(&filter.query().expr, &record, now) != Some(false)
}

fn is_source_term(expr: &Expr) -> bool {
    matches!(expr, Expr::Term(term) if matches!(&term.kind, TermKind::Field { name, .. } if name == "source"))
}

/// Returns whether a condition has a term about the source that starts within this part of the filter's text.
fn has_source_term(expr: &Expr, span: Span) -> bool {
    match expr {
        Expr::All => false,
        Expr::And(parts) | Expr::Or(parts) => parts.iter().any(|part| has_source_term(part, span)),
        Expr::Not(inner) => has_source_term(inner, span),
        Expr::Term(term) => is_source_term(expr) && span.range().contains(&term.span.range().start),
    }
}

/// Drops the first alternative of `source=NAME`, which is that literal text. A rule means the comparison.
fn without_literal(alternatives: &[Expr]) -> &[Expr] {
    match alternatives {
        [Expr::Term(word), comparison, ..]
            if matches!(word.kind, TermKind::Text(_)) && has_source_term(comparison, word.span) =>
        {
            &alternatives[1..]
        }
        _ => alternatives,
    }
}

/// Evaluates a condition by the record's source alone. Returns `None` if the result depends on other fields.
fn outcome(expr: &Expr, record: &Record, now: &TimeContext) -> Option<bool> {
    match expr {
        Expr::All => Some(true),
        Expr::And(parts) => combine(parts, false, record, now),
        Expr::Or(parts) => combine(without_literal(parts), true, record, now),
        Expr::Not(inner) => outcome(inner, record, now).map(|matches| !matches),
        Expr::Term(_) if is_source_term(expr) => {
            let query = Query {
                expr: expr.clone(),
                ..Query::default()
            };
            Some(Filter::compile(query, &crate::schema(), now).ok()?.matches(record))
        }
        Expr::Term(_) => None,
    }
}

/// Evaluates a list in which one part with the result `decisive` decides: false for AND, and true for OR.
fn combine(parts: &[Expr], decisive: bool, record: &Record, now: &TimeContext) -> Option<bool> {
    let outcomes = Vec::from_iter(parts.iter().map(|part| outcome(part, record, now)));
    if outcomes.contains(&Some(decisive)) {
        return Some(decisive);
    }
    (!outcomes.contains(&None)).then_some(!decisive)
}

#[cfg(test)]
mod tests {
    use qd_core::Timestamp;

    use super::*;

    #[test]
    fn only_terms_about_the_source_exclude_it() {
        let now = TimeContext::utc(Timestamp(0));
        for (text, is_admitted) in [
            ("", true),
            ("level:error", true),
            ("source:app level:error", true),
            ("source:ap*", true),
            ("source=app", true),
            ("source in (web, app)", true),
            ("source:web OR level:error", true),
            ("-(source:app level:error)", true),
            ("source:web level:error", false),
            ("source=web", false),
            ("source!=app", false),
            ("source in (web, db)", false),
            ("source:/^w/", false),
            ("-source:app", false),
            ("(source:web OR source:db) timeout", false),
        ] {
            let filter = crate::compile_filter(text, &now).unwrap();
            assert_eq!(admits_source(&filter, "app", &now), is_admitted, "{text}");
        }
    }
}
