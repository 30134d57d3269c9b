//! Evaluates a condition on one field's value, and reports the comparisons that cannot be made.

use std::cmp::Ordering;

use super::ast::Op;
use super::compare::Operand;
use super::needle::Needle;
use super::value_set::ValueSet;
use crate::record::ValueRef;
use crate::typed::{Quantity, TypedValue};

/// The number of bytes of a value that a message quotes.
const MAX_QUOTED_BYTES: usize = 40;

/// A compiled condition on a field's value.
#[derive(Debug)]
pub(super) enum Check {
    /// The field has a value.
    Present,
    /// The value's text form matches, whatever its type.
    Text(Needle),
    /// Equality: by pattern for text, by value for other types.
    Is {
        needle: Needle,
        operand: Option<Operand>,
        by: CompareBy,
    },
    /// The value is in the set, or has the text that names the set.
    In {
        set: ValueSet,
        needle: Needle,
        is_negated: bool,
        /// Whether the field is declared to hold numbers, even as text.
        is_numeric: bool,
    },
    Compare(Op, Operand),
    Range(Option<Operand>, Option<Operand>),
}

/// The way [`Check::Is`] compares a text value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CompareBy {
    Text,
    Size,
}

/// An attempt to order a field's value against an operand. See [`super::Filter::matches_observed`].
#[derive(Debug, Clone, Copy)]
pub struct Comparison<'a> {
    field: &'a str,
    value: TypedValue<'a>,
    operand: &'a Operand,
    is_possible: bool,
}

impl Comparison<'_> {
    /// Returns the field's name.
    pub fn field(&self) -> &str {
        self.field
    }

    /// Returns whether the value and the operand are of the same kind.
    pub fn is_possible(&self) -> bool {
        self.is_possible
    }

    /// Returns the message for an impossible comparison, with the fix if there is one.
    pub fn problem(&self) -> String {
        let (field, text, operand) = (self.field, self.value.text(), self.operand.as_str());
        let reason = match self.value.quantity() {
            Some(Quantity::Duration(_)) if self.operand.is_number() => {
                format!("add a unit, as in {operand}s or {operand}ms")
            }
            Some(Quantity::Duration(_)) => "expected a duration such as 500ms".to_owned(),
            Some(Quantity::Size(_)) => "expected a size such as 10MB".to_owned(),
            Some(Quantity::Number(_)) if self.operand.is_duration() => {
                "the field's unit is unknown, so use a plain number".to_owned()
            }
            Some(Quantity::Number(_)) => "expected a number".to_owned(),
            None => "the value is of another type".to_owned(),
        };
        let text = text[..text.floor_char_boundary(MAX_QUOTED_BYTES)].escape_debug();
        format!("cannot compare {field} `{text}` with `{operand}`: {reason}")
    }
}

/// Returns whether a value, or an item of it if it is a list, passes a test.
#[inline]
fn whole_or_item(value: TypedValue<'_>, test: impl Fn(TypedValue<'_>) -> bool) -> bool {
    test(value) || value.is_inferred() && value.items().into_iter().any(test)
}

/// Returns whether an item of a list, or any other value, passes a test.
#[inline]
fn any_item(value: TypedValue<'_>, mut test: impl FnMut(TypedValue<'_>) -> bool) -> bool {
    match value.items() {
        items if items.is_empty() => test(value),
        items => items.into_iter().any(test),
    }
}

impl Check {
    pub(super) fn holds(&self, field: &str, value: TypedValue<'_>, observe: &mut dyn FnMut(&Comparison<'_>)) -> bool {
        let has_value = !matches!(value.value(), ValueRef::Null);
        let mut order = |operand: &Operand, value: TypedValue<'_>| {
            let order = operand.order(value);
            if order.is_some() || !value.is_missing() {
                observe(&Comparison {
                    field,
                    value,
                    operand,
                    is_possible: order.is_some(),
                });
            }
            order
        };
        match self {
            Check::Present => has_value,
            Check::Text(needle) => whole_or_item(value, |item| needle.matches(&item.text())),
            Check::Is { needle, operand, by } => whole_or_item(value, |item| {
                let is_text = matches!(item.value(), ValueRef::Str(_) | ValueRef::Blob(_) | ValueRef::Null);
                if is_text && *by == CompareBy::Text {
                    needle.matches(&item.text()) || operand.as_ref().is_some_and(|it| it.is_other_spelling(item))
                } else {
                    operand
                        .as_ref()
                        .is_some_and(|operand| operand.equals(item) == Some(true))
                }
            }),
            Check::In {
                set,
                needle,
                is_negated,
                is_numeric,
            } => {
                let value = if *is_numeric {
                    TypedValue::inferred(value.value())
                } else {
                    value
                };
                let is_named =
                    |item: TypedValue<'_>| matches!(item.value(), ValueRef::Str(text) if needle.matches(text));
                has_value && whole_or_item(value, |item| set.contains(item) || is_named(item)) != *is_negated
            }
            Check::Compare(Op::Ne, operand) if !value.is_inferred() => operand.equals(value) == Some(false),
            Check::Compare(op @ (Op::Eq | Op::Ne), operand) => {
                has_value && whole_or_item(value, |item| operand.equals(item) == Some(true)) == (*op == Op::Eq)
            }
            Check::Compare(op, operand) => any_item(value, |item| match order(operand, item) {
                Some(Ordering::Less) => matches!(op, Op::Lt | Op::Le),
                Some(Ordering::Equal) => matches!(op, Op::Le | Op::Ge),
                Some(Ordering::Greater) => matches!(op, Op::Gt | Op::Ge),
                None => false,
            }),
            Check::Range(low, high) => {
                let is_within = |item: TypedValue<'_>| {
                    [(low, Ordering::Less), (high, Ordering::Greater)]
                        .into_iter()
                        .all(|(end, beyond)| {
                            end.as_ref()
                                .is_none_or(|end| order(end, item).is_some_and(|order| order != beyond))
                        })
                };
                has_value && any_item(value, is_within)
            }
        }
    }
}
