//! Fast-path conditions.

use std::borrow::Cow;

use memchr::memmem;
use qd_pipeline_model::{LogBatch, Value};

use super::{
    expr::Constant,
    parse,
    row::{self, Fields, Lookup},
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Compare {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A condition that can be evaluated on the text of an event.
#[derive(Debug, Clone)]
pub enum Test {
    /// A constant.
    Always(bool),
    /// Negation.
    Not(Box<Test>),
    /// Both.
    And(Box<Test>, Box<Test>),
    /// Either.
    Or(Box<Test>, Box<Test>),
    /// `.f == LITERAL`.
    #[doc(hidden)]
    Equal(String, Constant),
    /// `exists(.f)`.
    Exists(String),
    /// `is_null(.f)`.
    IsNull(String),
    /// `contains(string!(.f), "…")`.
    Contains(String, Box<memmem::Finder<'static>>),
    /// `starts_with(string!(.f), "…")`.
    StartsWith(String, String),
    /// `ends_with(string!(.f), "…")`.
    EndsWith(String, String),
    /// `match(string!(.f), r'…')`.
    Matches(String, regex::Regex),
    /// `int!(.f) < 5`.
    #[doc(hidden)]
    #[expect(private_interfaces, reason = "made by recognition only")]
    Number {
        /// The field.
        field: String,
        /// Whether the field must be an integer.
        int: bool,
        /// The operator.
        how: Compare,
        /// The right operand.
        with: Constant,
    },
}

/// Returns the bytes of a string field, or `None` if the field is not a string.
fn text<'a>(row: &'a dyn Fields, key: &str) -> Option<Cow<'a, [u8]>> {
    match row.field(key) {
        Lookup::Text(t) => Some(Cow::Borrowed(t)),
        Lookup::Json(j) => row::unquote(j),
        Lookup::Value(Value::Bytes(b)) => Some(Cow::Borrowed(b)),
        Lookup::Value(v @ Value::String(_)) => match v.to_str_lossy()? {
            Cow::Borrowed(s) => Some(Cow::Borrowed(s.as_bytes())),
            Cow::Owned(s) => Some(Cow::Owned(s.into_bytes())),
        },
        Lookup::Value(_) | Lookup::Nothing | Lookup::Unsure => None,
    }
}

impl Test {
    /// Returns a condition's test, or `None` if it is unsupported. The source must compile as a VRL condition.
    pub fn recognise(source: &str) -> Option<Test> {
        parse::condition(source)
    }

    pub(super) fn contains(field: String, needle: &str) -> Test {
        Test::Contains(field, Box::new(memmem::Finder::new(needle).into_owned()))
    }

    /// Evaluates the test for event `i`. Returns `None` if VRL must decide.
    pub fn check(&self, batch: &LogBatch, i: usize) -> Option<bool> {
        row::with(batch, i, |row| self.evaluate(row)).flatten()
    }

    pub(super) fn evaluate(&self, row: &dyn Fields) -> Option<bool> {
        match self {
            Test::Always(b) => Some(*b),
            Test::Not(t) => t.evaluate(row).map(|b| !b),
            Test::And(a, b) => {
                if a.evaluate(row)? {
                    b.evaluate(row)
                } else {
                    Some(false)
                }
            }
            Test::Or(a, b) => {
                if a.evaluate(row)? {
                    Some(true)
                } else {
                    b.evaluate(row)
                }
            }
            Test::Equal(f, c) => match row.field(f) {
                Lookup::Nothing => Some(matches!(c, Constant::Null)),
                Lookup::Text(t) => Some(matches!(c, Constant::Text(s) if s.as_bytes() == t)),
                Lookup::Json(j) => c.equals_json(j),
                Lookup::Value(v) => c.equals_value(v),
                Lookup::Unsure => None,
            },
            Test::Exists(f) => match row.field(f) {
                Lookup::Nothing => Some(false),
                Lookup::Unsure => None,
                _ => Some(true),
            },
            Test::IsNull(f) => match row.field(f) {
                Lookup::Nothing => Some(true),
                Lookup::Unsure => None,
                Lookup::Text(_) => Some(false),
                Lookup::Json(j) => Some(j == b"null"),
                Lookup::Value(v) => Some(v.is_null()),
            },
            Test::Contains(f, needle) => text(row, f).map(|t| needle.find(&t).is_some()),
            // VRL replaces invalid UTF-8 first, which cannot change the result: no needle contains the replacement
            // character, and valid characters never start or end inside an invalid sequence.
            Test::StartsWith(f, s) => text(row, f).map(|t| t.starts_with(s.as_bytes())),
            Test::EndsWith(f, s) => text(row, f).map(|t| t.ends_with(s.as_bytes())),
            Test::Matches(f, r) => {
                let t = text(row, f)?;
                std::str::from_utf8(&t).ok().map(|t| r.is_match(t))
            }
            Test::Number { field, int, how, with } => {
                let Lookup::Json(j) = row.field(field) else {
                    return None;
                };
                let number = std::str::from_utf8(j).ok()?;
                let whole = number.parse::<i64>().ok();
                if whole.is_some() != *int {
                    return None;
                }
                let order = match (whole, with) {
                    (Some(n), Constant::Int(i)) => n.cmp(i),
                    // Mixed integer and float comparisons are left to VRL, which has its own rules for large numbers.
                    (None, Constant::Float(x)) if matches!(j.first(), Some(b'-' | b'0'..=b'9')) => {
                        number.parse::<f64>().ok()?.partial_cmp(x)?
                    }
                    _ => return None,
                };
                Some(match how {
                    Compare::Less => order.is_lt(),
                    Compare::LessOrEqual => order.is_le(),
                    Compare::Greater => order.is_gt(),
                    Compare::GreaterOrEqual => order.is_ge(),
                })
            }
        }
    }
}
