//! Finds valid filters that cannot be what was meant, such as `web|db` and `state:up state:down`.

use super::ast::{Expr, Span, Term, TermKind, Test};
use super::diagnostic::{Diagnostic, Level};
use super::scan;
use super::schema::{FieldType, Schema, TextSearch};

/// Returns the advice for a word that is an operator in other languages.
fn operator_advice(word: &str) -> Option<&'static str> {
    match word {
        "or" | "||" | "|" => Some("write OR for alternatives"),
        "and" | "&&" | "&" => Some("write AND, or only a space"),
        "not" | "!" => Some("write NOT, or - before the term"),
        _ => None,
    }
}

/// Returns whether [`find`] may report this word unless it is quoted.
pub(super) fn is_suspect(word: &str) -> bool {
    let is_operator = operator_advice(word).is_some() || scan::operator(word, 0).is_some();
    is_operator || word.starts_with('!') || word.contains('|')
}

fn has_field(expr: &Expr) -> bool {
    match expr {
        Expr::All => false,
        Expr::And(list) | Expr::Or(list) => list.iter().any(has_field),
        Expr::Not(inner) => has_field(inner),
        Expr::Term(term) => matches!(term.kind, TermKind::Field { .. }),
    }
}

/// Returns the mistakes in `expr`, which was parsed from `text`. They are errors unless the schema is open.
pub(super) fn find(expr: &Expr, text: &str, schema: &Schema) -> Vec<Diagnostic> {
    let mut finder = Finder {
        text,
        schema,
        found: Vec::new(),
    };
    finder.conjunction(std::slice::from_ref(expr));
    finder.found
}

struct Finder<'a> {
    text: &'a str,
    schema: &'a Schema,
    found: Vec<Diagnostic>,
}

impl<'a> Finder<'a> {
    fn report(&mut self, span: Span, message: String) {
        let mut diagnostic = Diagnostic::error(span, message);
        if !self.schema.is_closed() {
            diagnostic.level = Level::Warning;
        }
        self.found.push(diagnostic);
    }

    /// Returns a word as it was typed, with any quotes.
    fn word(&self, expr: &Expr) -> Option<(&'a str, Span)> {
        match expr {
            Expr::Term(Term {
                kind: TermKind::Text(_),
                span,
            }) => Some((self.text.get(span.range())?, *span)),
            _ => None,
        }
    }

    /// Returns the name and value of `field:value`, if only that value can satisfy it.
    fn equality<'e>(&self, expr: &'e Expr) -> Option<(&'e str, &'e str, Span)> {
        let Expr::Term(term) = expr else { return None };
        let TermKind::Field {
            name,
            test: Test::Is(glob),
            ..
        } = &term.kind
        else {
            return None;
        };
        let is_whole = matches!(self.schema.get(name)?.kind, FieldType::Keyword);
        is_whole.then_some((name.as_str(), glob.as_literal()?, term.span))
    }

    fn conjunction(&mut self, list: &[Expr]) {
        for (index, expr) in list.iter().enumerate() {
            match expr {
                Expr::And(inner) => self.conjunction(inner),
                Expr::Or(inner) => {
                    for branch in inner {
                        self.conjunction(std::slice::from_ref(branch));
                    }
                }
                Expr::Not(inner) => self.conjunction(std::slice::from_ref(&**inner)),
                Expr::All | Expr::Term(_) => {}
            }
            if let Some((word, span)) = self.word(expr)
                && let Some(advice) = self.advice(word, list[..index].last(), list.get(index + 1))
            {
                self.report(
                    span,
                    format!("`{word}` is not an operator: {advice}, or quote it to search for it"),
                );
            }
            if let Some((name, value, span)) = self.equality(expr) {
                let mut earlier = list[..index].iter().filter_map(|other| self.equality(other));
                let conflict = earlier.find(|other| other.0 == name && other.1.to_lowercase() != value.to_lowercase());
                if let Some((_, other, _)) = conflict {
                    self.report(
                        span,
                        format!("`{name}` cannot be both `{other}` and `{value}`: write OR between them"),
                    );
                }
            }
        }
    }

    fn advice(&self, word: &str, before: Option<&Expr>, after: Option<&Expr>) -> Option<&'static str> {
        let is_table = self.schema.text_search() == TextSearch::Never;
        if let Some(advice) = operator_advice(word) {
            // In text, `level:error not found` is a search for two words.
            let is_between_fields = has_field(after?) && before.is_none_or(has_field);
            return (is_table || is_between_fields).then_some(advice);
        }
        if let Some(rest) = word.strip_prefix('!').filter(|_| scan::operator(word, 0).is_none()) {
            let end = scan::name(rest, 0);
            let is_condition = scan::field(rest, 0).is_some() || scan::is_comparison(rest);
            let is_negation = is_table || is_condition && self.schema.declares(&rest[..end]);
            return is_negation.then_some("write - before the term");
        }
        if scan::operator(word, 0).is_some() {
            // In text, the parser has reported a comparison with spaces that it cannot read.
            self.word(before?)?;
            return is_table.then_some("write field:value without spaces");
        }
        (is_table && word.contains('|') && !word.starts_with('"') && !word.contains('\\'))
            .then_some("write OR for alternatives")
    }
}
