//! The filter term `@pattern:"Failed password for * from #"`, in which `#` is a value and `*` any one token.
//!
//! It uses the miner's tokenizer, so it selects the entries that were counted. It is text, so it can be saved and combined.
//! The term `@exception:ID` selects a group of exceptions, and `@exception:*` all of them.

use std::{cell::OnceCell, sync::Arc};

use qd_core::{
    Fields, Filter, TimeContext, Timestamp, TypedValue, ValueRef,
    filter::{Diagnostic, Expr, FieldType, Glob, Level, TermKind, Test},
};
use qd_logs_view::{Entry, FilterProblem, ObservedFilter, Predicate, SharedPredicate, schema};

use crate::{
    exception::find_exception,
    message::Message,
    template::Template,
    token::{Kind, Token, mask_path},
};

const FIELD: &str = "@pattern";
pub(crate) const EXCEPTION_FIELD: &str = "@exception";
/// Stands for a message without tokens.
const EMPTY: &str = "-";

/// Returns the term that selects a template's messages.
pub(crate) fn term(template: &Template) -> String {
    let words = template.tokens.iter().map(|token| match token.kind {
        Kind::Value => "#".into(),
        Kind::Wildcard => "*".into(),
        _ => mask_path(&template.text[token.span()], "#"),
    });
    let words = Vec::from_iter(words).join(" ").replace('\\', "\\\\");
    format!("{FIELD}:\"{}\"", if words.is_empty() { EMPTY } else { &words })
}

fn parse_template(text: &str) -> Option<Template> {
    let words = text.split_ascii_whitespace().filter(|word| *word != EMPTY);
    Some(Template {
        text: Box::default(),
        tokens: words.map(Token::from_filter).collect::<Option<_>>()?,
    })
}

/// Compiles a log filter that has `@pattern` or `@exception` terms. Returns `None` for any other text, including invalid syntax.
pub fn compile_filter(text: &str, now: &TimeContext) -> Option<Result<SharedPredicate, Vec<Diagnostic>>> {
    if !text.contains(FIELD) && !text.contains(EXCEPTION_FIELD) {
        return None;
    }
    let schema = schema()
        .with(FIELD, FieldType::Text, "the pattern of the message")
        .with(EXCEPTION_FIELD, FieldType::Keyword, "the group of the exception");
    let (mut query, mut templates) = (Filter::checked(text, &schema, now).ok()?.query().clone(), Vec::new());
    if let Err(error) = extract(&mut query.expr, &mut templates) {
        return Some(Err(vec![error]));
    }
    if templates.is_empty() && !has_exception_term(&query.expr) {
        return None;
    }
    Some(Filter::compile(query, &schema, now).map(|filter| {
        let filter = ObservedFilter::new(filter);
        Arc::new(PatternFilter { filter, templates }) as SharedPredicate
    }))
}

struct PatternFilter {
    filter: ObservedFilter,
    templates: Vec<Template>,
}

impl Predicate for PatternFilter {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        self.filter.matches(&PatternFields {
            entry,
            templates: &self.templates,
            tokens: OnceCell::new(),
            exception_group: OnceCell::new(),
        })
    }

    fn problem(&self) -> Option<FilterProblem> {
        self.filter.problem()
    }
}

impl crate::Miner {
    /// As [`crate::Miner::add`], for the message or the statement of an entry.
    pub fn add_entry(&mut self, entry: &Entry<'_>) -> Option<crate::PatternId> {
        self.add_message(&Message::from_entry(entry))
    }

    /// Returns the filter that selects a pattern's entries.
    pub fn filter(&self, id: crate::PatternId) -> Option<String> {
        self.get(id).map(term)
    }
}

/// Returns whether a term names a group of exceptions.
fn has_exception_term(expr: &Expr) -> bool {
    match expr {
        Expr::And(list) | Expr::Or(list) => list.iter().any(has_exception_term),
        Expr::Not(inner) => has_exception_term(inner),
        Expr::Term(term) => matches!(&term.kind, TermKind::Field { name, .. } if name == EXCEPTION_FIELD),
        Expr::All => false,
    }
}

/// Collects the templates, and rewrites the term of template N as `@patternN:*`.
fn extract(expr: &mut Expr, templates: &mut Vec<Template>) -> Result<(), Diagnostic> {
    match expr {
        Expr::And(list) | Expr::Or(list) => list.iter_mut().try_for_each(|expr| extract(expr, templates))?,
        Expr::Not(inner) => extract(inner, templates)?,
        Expr::Term(term) => {
            if let TermKind::Field { name, test, value } = &mut term.kind
                && name == FIELD
            {
                let template = match std::mem::replace(test, Test::Is(Glob::pieces([String::new(), String::new()]))) {
                    Test::Is(glob) => parse_template(&glob.parts().join("*")),
                    _ => None,
                };
                *name = format!("{FIELD}{}", templates.len());
                templates.push(template.ok_or_else(|| {
                    Diagnostic {
                        span: *value,
                        level: Level::Error,
                        message:
                            "invalid pattern: expected words without punctuation, # for a value and * for any word"
                                .to_owned(),
                        suggestions: Vec::new(),
                    }
                })?);
            }
        }
        Expr::All => {}
    }
    Ok(())
}

/// An entry that also has the field `@patternN` if template N matches it, and `@exception`.
struct PatternFields<'a, 'e> {
    entry: &'a Entry<'e>,
    templates: &'a [Template],
    tokens: OnceCell<Vec<Token>>,
    exception_group: OnceCell<Option<String>>,
}

impl Fields for PatternFields<'_, '_> {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        self.typed_field(name).map(TypedValue::value)
    }

    fn typed_field(&self, name: &str) -> Option<TypedValue<'_>> {
        if name == EXCEPTION_FIELD {
            let find = || find_exception(self.entry).map(|exception| exception.group().to_string());
            let group = self.exception_group.get_or_init(find).as_deref();
            return group.map(|group| TypedValue::declared(ValueRef::Str(group)));
        }
        let index = name.strip_prefix(FIELD).and_then(|index| index.parse::<usize>().ok());
        let Some(template) = index.and_then(|index| self.templates.get(index)) else {
            return self.entry.typed_field(name);
        };
        let tokens = self.tokens.get_or_init(|| {
            let mut tokens = Vec::with_capacity(template.tokens.len());
            Message::from_entry(self.entry).tokenize(&mut tokens);
            tokens
        });
        template
            .covers(tokens)
            .then_some(TypedValue::declared(ValueRef::Str(FIELD)))
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        self.entry.search(found)
    }

    fn time(&self) -> Option<Timestamp> {
        self.entry.time()
    }
}
