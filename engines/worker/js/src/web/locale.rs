//! Native functions of `locale.js`.

use rquickjs::{Object, Result, function::Func};

use crate::runtime::Text;

/// The ASCII characters that Unicode collation sorts before digits, in its order.
const PUNCTUATION: &str = "\t\n\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$";

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("compare", Func::from(compare))
}

fn lower_case(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}

/// Returns a sort key for each character other than accents.
fn base_letters(text: &str) -> impl Iterator<Item = usize> {
    lower_case(text)
        .filter(|c| !matches!(c, '\u{300}'..='\u{36f}'))
        .map(|c| PUNCTUATION.find(c).unwrap_or(PUNCTUATION.len() + c as usize))
}

/// Compares decomposed (NFD) strings by their base letters, from `level` 1 also by accents, and from 2 also by case.
fn compare(Text(a): Text, Text(b): Text, level: u8) -> i32 {
    let mut order = base_letters(&a).cmp(base_letters(&b));
    if order.is_eq() && level >= 1 {
        order = lower_case(&a).cmp(lower_case(&b));
    }
    if order.is_eq() && level >= 2 {
        order = a.chars().map(char::is_uppercase).cmp(b.chars().map(char::is_uppercase));
    }
    order as i32
}
