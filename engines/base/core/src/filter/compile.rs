//! Checks a query against a schema and compiles it into a matcher.
//!
//! All slow or fallible work happens here. Matching cannot fail, and does not allocate for the common value types.

use super::DIRECTIVES;
use super::ast::{Expr, Glob, Op, Query, Span, TermKind, Test};
use super::check::{Check, CompareBy, Comparison};
use super::compare::Operand;
use super::diagnostic::{Diagnostic, Level};
use super::fields::Fields;
use super::needle::{Extent, Needle};
use super::schema::{FieldType, Openness, Schema};
use super::value_set::ValueSet;
use crate::time::{TimeContext, TimeSpec};

/// The Jaro-Winkler similarity above which a choice is listed first.
const MIN_SIMILARITY: f64 = 0.8;
/// The length to which the kernel truncates the name of a process.
const PROCESS_NAME_BYTES: usize = 15;

/// A compiled condition.
#[derive(Debug)]
pub(super) enum Node {
    All,
    And(Box<[Node]>),
    Or(Box<[Node]>),
    Not(Box<Node>),
    Anywhere(Needle),
    Field {
        name: Box<str>,
        check: Box<Check>,
    },
    /// The item's process name may be truncated.
    MayBeTruncated,
}

impl Node {
    pub(super) fn matches<F: Fields + ?Sized>(&self, item: &F, observe: &mut dyn FnMut(&Comparison<'_>)) -> bool {
        match self {
            Node::All => true,
            Node::And(list) => list.iter().all(|node| node.matches(item, observe)),
            Node::Or(list) => list.iter().any(|node| node.matches(item, observe)),
            Node::Not(node) => !node.matches(item, observe),
            Node::Anywhere(needle) => item.search(&mut |text| needle.matches(text)),
            Node::Field { name, check } => item
                .typed_field(name)
                .is_some_and(|value| check.holds(name, value, observe)),
            Node::MayBeTruncated => !item.has_whole_process_name(),
        }
    }
}

pub(super) struct CompileOutput {
    pub(super) node: Node,
    pub(super) since: Option<TimeSpec>,
    pub(super) until: Option<TimeSpec>,
    /// Whether a term compares with a time, whose meaning may depend on the current time.
    pub(super) timed: bool,
    pub(super) diagnostics: Vec<Diagnostic>,
}

/// Whether conditions that no item can satisfy are accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strictness {
    Lenient,
    Checked,
}

struct Compiler<'a> {
    strictness: Strictness,
    schema: &'a Schema,
    now: &'a TimeContext,
    timed: bool,
    diagnostics: Vec<Diagnostic>,
}

pub(super) fn compile(query: &Query, schema: &Schema, now: &TimeContext, strictness: Strictness) -> CompileOutput {
    let mut compiler = Compiler {
        strictness,
        schema,
        now,
        timed: false,
        diagnostics: Vec::new(),
    };
    let node = compiler.expr(&query.expr);
    let mut moment = |moment: &Option<super::ast::TimeBound>| {
        let moment = moment.as_ref()?;
        match TimeSpec::parse(&moment.text, now) {
            Ok(when) => Some(when),
            Err(error) => {
                compiler.diagnostics.push(Diagnostic::error(moment.span, error.message));
                None
            }
        }
    };
    let (since, until) = (moment(&query.since), moment(&query.until));
    for key in &query.sort {
        compiler.kind(&key.field, key.span);
    }
    compiler.diagnostics.sort_by_key(|diagnostic| diagnostic.span.start);
    CompileOutput {
        node,
        since,
        until,
        timed: compiler.timed,
        diagnostics: compiler.diagnostics,
    }
}

impl Compiler<'_> {
    fn fail(&mut self, span: Span, message: impl Into<String>) {
        self.diagnostics.push(Diagnostic::error(span, message));
    }

    fn expr(&mut self, expr: &Expr) -> Node {
        match expr {
            Expr::All => Node::All,
            Expr::And(list) => Node::And(list.iter().map(|expr| self.expr(expr)).collect()),
            Expr::Or(list) => Node::Or(list.iter().map(|expr| self.expr(expr)).collect()),
            Expr::Not(inner) => Node::Not(Box::new(self.expr(inner))),
            Expr::Term(term) => match &term.kind {
                TermKind::Text(glob) => self
                    .needle(Needle::glob(glob, Extent::Anywhere), term.span)
                    .map(Node::Anywhere),
                TermKind::Regex(rx) => self.needle(Needle::regex(rx), term.span).map(Node::Anywhere),
                TermKind::Fuzzy(text) => Some(Node::Anywhere(Needle::fuzzy(text))),
                TermKind::Field { name, test, value } => {
                    let name_span = Span::new(term.span.start, term.span.start + name.len());
                    let kind = self.kind(name, name_span);
                    self.check_choices(name, test, kind, *value);
                    self.check(test, kind, *value).map(|check| Node::Field {
                        name: name.as_str().into(),
                        check: check.into(),
                    })
                }
            }
            .map(|node| self.allow_truncated_names(node, &term.kind))
            // A term that fails to compile records an error, so this node is never evaluated.
            .unwrap_or(Node::All),
        }
    }

    /// Extends a term so that the whole and the truncated name of a process match each other.
    fn allow_truncated_names(&self, node: Node, term: &TermKind) -> Node {
        let (field, glob, op) = match term {
            TermKind::Text(glob) => (None, glob.clone(), Op::Eq),
            TermKind::Field { name, test, .. } => match test {
                Test::Is(glob) => (Some(name), glob.clone(), Op::Eq),
                Test::Compare(op @ (Op::Eq | Op::Ne), text) => (Some(name), Glob::literal(text.as_str()), *op),
                _ => return node,
            },
            _ => return node,
        };
        let names = self.schema.process_names().iter();
        let names = names.filter(|name| field.is_none_or(|field| field == **name));
        names
            .filter_map(|name| other_spelling(name, &glob))
            .fold(node, |node, other| match op {
                Op::Ne => Node::And([node, Node::Not(other.into())].into()),
                _ => Node::Or([node, other].into()),
            })
    }

    fn needle(&mut self, needle: Result<Needle, String>, span: Span) -> Option<Needle> {
        needle.map_err(|message| self.fail(span, message)).ok()
    }

    /// Returns the declared type of a field; warns about one that is not declared.
    fn kind(&mut self, name: &str, span: Span) -> FieldType {
        if let Some(field) = self.schema.get(name) {
            return field.kind;
        }
        if self.schema.has_prefix_of(name) {
            return FieldType::Any;
        }
        if self.strictness == Strictness::Checked {
            if self.schema.is_closed() {
                self.fail(span, self.schema.unknown_field(name));
            } else if let Some(known) = self.schema.misspelt(name) {
                let message = format!("unknown field `{name}`");
                self.diagnostics
                    .push(Diagnostic::warning(span, message, vec![known.to_owned()]));
            }
            return FieldType::Any;
        }
        let suggestions: Vec<_> = self
            .schema
            .closest(name, 3)
            .into_iter()
            .filter(|close| !DIRECTIVES.contains(&close.as_str()))
            .collect();
        let typo = suggestions
            .iter()
            .any(|close| strsim::damerau_levenshtein(close, name) <= 2);
        // An empty schema has no unknown fields.
        let expected = match self.schema.openness() {
            Openness::Open => !typo,
            Openness::Closed => self.schema.fields().is_empty(),
        };
        if !expected {
            let message = format!("unknown field `{name}`");
            self.diagnostics.push(Diagnostic::warning(span, message, suggestions));
        }
        FieldType::Any
    }

    /// Fails if a field has a closed set of values and `test` names none of them. A regular expression is not checked.
    fn check_choices(&mut self, name: &str, test: &Test, kind: FieldType, span: Span) {
        let schema = self.schema;
        let Some(choices) = schema.values(name).filter(|_| self.strictness == Strictness::Checked) else {
            return;
        };
        let pattern = match test {
            Test::Is(glob) if !glob.is_any() => glob.clone(),
            Test::Compare(Op::Eq | Op::Ne, text) => Glob::literal(text.as_str()),
            _ => return,
        };
        let names_choice = |glob: &Glob, extent| {
            Needle::glob(glob, extent).is_ok_and(|needle| choices.iter().any(|choice| needle.matches(choice)))
        };
        let is_possible = if kind == FieldType::Text {
            // The choices are the words of a text such as `exited 137`, which may also have numbers.
            let mut words = pattern
                .parts()
                .iter()
                .flat_map(|part| part.split(|c: char| !c.is_alphabetic()));
            words.all(|word| names_choice(&Glob::literal(word), Extent::Anywhere))
        } else {
            names_choice(&pattern, Extent::Whole)
        };
        if is_possible {
            return;
        }
        let typed = pattern.parts().join("*");
        let similarity = |choice: &String| strsim::jaro_winkler(&typed.to_lowercase(), &choice.to_lowercase());
        let mut sorted = choices.to_vec();
        // A prompt may have room for only the first few.
        sorted.sort_by(|a, b| {
            similarity(b)
                .max(MIN_SIMILARITY)
                .total_cmp(&similarity(a).max(MIN_SIMILARITY))
        });
        self.fail(
            span,
            format!("invalid {name} `{typed}`: expected {}", sorted.join(", ")),
        );
    }

    fn operand(&mut self, text: &str, kind: FieldType, span: Span) -> Option<Operand> {
        let operand = Operand::new(text, kind, self.now);
        self.timed |= operand.as_ref().is_ok_and(Operand::is_timed);
        operand.map_err(|error| self.fail(span, error.message)).ok()
    }

    fn check(&mut self, test: &Test, kind: FieldType, span: Span) -> Option<Check> {
        if let Some(check) = membership(test, kind) {
            return Some(check);
        }
        match test {
            Test::Is(glob) => self.is(glob, kind, span),
            Test::Regex(rx) => self.needle(Needle::regex(rx), span).map(Check::Text),
            Test::Fuzzy(text) => Some(Check::Text(Needle::fuzzy(text))),
            Test::Compare(op, text) => Some(Check::Compare(*op, self.operand(text, kind, span)?)),
            Test::Range(low, high) => {
                let mut end = |text: &Option<String>| match text {
                    Some(text) => self.operand(text, kind, span).map(Some),
                    None => Some(None),
                };
                let (low, high) = (end(low), end(high));
                Some(Check::Range(low?, high?))
            }
        }
    }

    fn is(&mut self, glob: &Glob, kind: FieldType, span: Span) -> Option<Check> {
        if glob.is_any() {
            return Some(Check::Present);
        }
        let textual = matches!(kind, FieldType::Keyword | FieldType::Text | FieldType::Any);
        let extent = if kind == FieldType::Text {
            Extent::Anywhere
        } else {
            Extent::Whole
        };
        let needle = self.needle(Needle::glob(glob, extent), span)?;
        let Some(text) = glob.as_literal() else {
            return Some(Check::Text(needle));
        };
        let operand = if textual {
            let operand = Operand::new(text, kind, self.now).ok();
            self.timed |= operand.as_ref().is_some_and(Operand::is_timed);
            operand
        } else {
            Some(self.operand(text, kind, span)?)
        };
        Some(Check::Is {
            needle,
            operand,
            by: if textual { CompareBy::Text } else { CompareBy::Size },
        })
    }
}

/// Returns the condition for an operand such as `5xx` or `10.0.0.0/8`, if a field of this type can have such values.
fn membership(test: &Test, kind: FieldType) -> Option<Check> {
    let set = ValueSet::from_test(test)?;
    let (glob, extent) = match test {
        Test::Is(glob) if kind == FieldType::Text => (glob.clone(), Extent::Anywhere),
        Test::Is(glob) => (glob.clone(), Extent::Whole),
        Test::Compare(_, text) => (Glob::literal(text.as_str()), Extent::Whole),
        _ => return None,
    };
    let is_possible = matches!(
        (&set, kind),
        (_, FieldType::Any | FieldType::Keyword | FieldType::Text) | (ValueSet::Statuses(_), FieldType::Number)
    );
    is_possible.then_some(Check::In {
        set,
        needle: Needle::glob(&glob, extent).ok()?,
        is_negated: matches!(test, Test::Compare(Op::Ne, _)),
        is_numeric: kind == FieldType::Number,
    })
}

/// Returns the condition that a field has the truncated form of a process's name, or a longer form of a truncated one.
fn other_spelling(field: &str, glob: &Glob) -> Option<Node> {
    let kept = String::from_utf8_lossy(glob.parts().first()?.as_bytes().get(..PROCESS_NAME_BYTES)?).into_owned();
    let node = |glob: Glob| {
        let check = Check::Text(Needle::glob(&glob, Extent::Whole).ok()?);
        Some(Node::Field {
            name: field.into(),
            check: check.into(),
        })
    };
    if glob.as_literal() == Some(&kept) {
        node(Glob::pieces([kept, String::new()]))
    } else {
        Some(Node::And([node(Glob::literal(kept))?, Node::MayBeTruncated].into()))
    }
}

impl CompileOutput {
    pub(super) fn is_valid(&self) -> bool {
        self.diagnostics
            .iter()
            .all(|diagnostic| diagnostic.level < Level::Error)
    }
}
