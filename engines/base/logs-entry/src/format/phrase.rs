//! Finds the time that something took in a sentence, as in `took 12ms`, but not in `retrying in 5s`.

use std::time::Duration;

use qd_core::{Quantity, TypedValue, Unit, ValueRef};

use crate::entry::units;

/// The number of words before `in` that are searched for its verb.
const MAX_CLAUSE_WORDS: usize = 24;
/// The rest of a longer line is not searched.
const MAX_TEXT_BYTES: usize = 8 << 10;
const MAX_NUMBER_BYTES: usize = 32;

/// Returns false if a field's text can be neither a number nor a duration.
#[inline]
pub(crate) fn may_be_quantity(text: &[u8]) -> bool {
    matches!(text, [b'0'..=b'9' | b'-', ..] | [b'P', b'T', ..]) && !matches!(text, [_, _, _, b'0'..=b'9', b'-', ..])
}

/// Returns the duration that a number is in a unit.
pub(super) fn scaled(number: &str, unit: Unit) -> Option<Duration> {
    match TypedValue::inferred(ValueRef::Str(number))
        .with_unit(Some(unit))
        .quantity()?
    {
        Quantity::Duration(duration) => Some(duration),
        _ => None,
    }
}

/// Returns the unit of time at the start of the text after a number, and the text after it.
pub(crate) fn leading_unit(text: &str) -> Option<(Unit, &str)> {
    let text = text.strip_prefix(' ').unwrap_or(text);
    let (word, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric()).unwrap_or(text.len()));
    // `US` is a country, and `ns=` or `us-east-1` something else.
    let is_unit = word.ends_with(char::is_lowercase)
        && !matches!(rest.as_bytes(), [b'=' | b'-' | b'_', ..] | [b'/', b'A'..=b'z', ..]);
    Some((units::from_word(word).filter(|_| is_unit)?, rest))
}

/// As [`leading_unit`], for minutes and hours.
fn leading_long_unit(text: &str) -> Option<(Unit, &str)> {
    let name = text.strip_prefix(' ').unwrap_or(text);
    let (word, rest) = name.split_at(name.find(|c: char| !c.is_alphanumeric()).unwrap_or(name.len()));
    let seconds = match word {
        _ if rest.starts_with(['=', ':']) || word.len() == 1 && name.len() < text.len() => return None,
        "m" | "min" | "mins" | "minute" | "minutes" => 60,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3600,
        _ => return None,
    };
    Some((Unit::Time(seconds * 1_000_000_000), rest))
}

/// Parses `12ms`, `1m2.5s` or `2 min 30 sec` at the start of a text. Returns it and the text after it.
fn leading_duration(text: &str) -> Option<(Duration, &str)> {
    let (mut total, mut unit, mut rest) = leading_part(text)?;
    // A further part follows a whole number of seconds, minutes or hours, and is less than one of them.
    while let Unit::Time(nanos @ 1_000_000_000..) = unit
        && total.as_nanos().is_multiple_of(nanos.into())
        && let Some(next) = [" and ", ", ", " "].into_iter().find_map(|gap| rest.strip_prefix(gap))
        && let Some((part, smaller, after)) = leading_part(next)
        && smaller != unit
        && part.as_nanos() < nanos.into()
        && (nanos > 1_000_000_000 || !rest.starts_with(','))
    {
        (total, unit, rest) = (total + part, smaller, after);
    }
    Some((total, rest))
}

/// Parses `12ms`, `1,200 ms`, `1.5e-05 s` or `1m2.5s`. Returns it, its unit and the text after it.
fn leading_part(text: &str) -> Option<(Duration, Unit, &str)> {
    let split = |is_part: fn(char) -> bool| {
        let mut lengths = text.char_indices().take(MAX_NUMBER_BYTES);
        let end = lengths.find(|(_, c)| !is_part(*c)).map(|(at, _)| at);
        Some(text.split_at(end.or(Some(text.len()).filter(|length| *length <= MAX_NUMBER_BYTES))?))
    };
    let (number, rest) = split(|c| matches!(c, '0'..='9' | '.' | ','))?;
    let (number, rest) = match rest.as_bytes() {
        [b'e', b'-', b'0'..=b'9', b'0'..=b'9', ..] => text.split_at(number.len() + 4),
        _ => (number, rest),
    };
    let Some((unit, rest)) = leading_unit(rest).or_else(|| leading_long_unit(rest)) else {
        let (word, rest) = rest
            .starts_with(['m', 'h'])
            .then(|| split(|c| c.is_alphanumeric() || c == '.'))??;
        return Some((
            qd_core::parse_duration(word.trim_end_matches('.')).ok()?,
            Unit::NANOS,
            rest,
        ));
    };
    let duration = match number.split_once(',') {
        None => scaled(number, unit),
        Some((whole, part)) if whole != "0" && part.split([',', '.']).next()?.len() == 3 => {
            scaled(&number.replace(',', ""), unit)
        }
        Some(_) => scaled(&number.replace(',', "."), unit),
    };
    Some((duration?, unit, rest))
}

fn bare(word: &str) -> &str {
    word.trim_matches(|c: char| !c.is_alphanumeric() && c != '/')
}

fn is_one_of(word: &str, list: &[&str]) -> bool {
    list.iter().any(|known| word.eq_ignore_ascii_case(known))
}

/// Whether a word makes the time after it one of the future, a limit or a window.
#[rustfmt::skip]
fn is_hypothetical(word: &str) -> bool {
    is_one_of(word, &[
        "retry", "retrying", "again", "will", "be", "next", "expire", "expires", "expired", "scheduled", "rescheduled", "due",
        "restart", "reconnect", "waiting", "sleeping", "within", "than", "exceeded", "exceeds", "last", "times",
    ]) || matches!(word, "no" | "not")
}

/// Whether the words before `in`, last first, report something that has happened.
fn is_past<'a>(words: impl Iterator<Item = &'a str>, is_measured: bool) -> bool {
    const VERBS: [&str; 13] = [
        "sent",
        "done",
        "read",
        "ran",
        "built",
        "ready",
        "complete",
        "ok",
        "wrote",
        "found",
        "rows",
        "successful",
        "failed",
    ];
    let (mut has_verb, mut is_ongoing) = (false, false);
    for raw in words.take(MAX_CLAUSE_WORDS) {
        if (has_verb || is_ongoing) && raw.ends_with([',', ';', '.', ':', '-']) {
            break;
        }
        let word = bare(raw);
        if is_hypothetical(word) || word == "No" && !is_measured {
            return false;
        }
        if word.bytes().all(|c| c.is_ascii_alphabetic()) {
            has_verb |= word.ends_with("ed") || is_one_of(word, &VERBS);
            is_ongoing |= word.ends_with("ing");
        }
    }
    has_verb || is_measured && !is_ongoing
}

/// Parses a clock such as `00:00:01.25` at `start`, if its label shows that it is no time of day.
fn labelled_clock(text: &str, start: usize) -> Option<(Duration, &str)> {
    let (before, rest) = text.split_at(start);
    if !matches!(rest.as_bytes(), [b'0', b':', ..] | [b'0', _, b':', ..]) {
        return None;
    }
    let label = bare(before.trim_end().trim_end_matches(" time:").rsplit(' ').next()?);
    let (clock, after) = rest.split_at(rest.bytes().take_while(|c| matches!(c, b'0'..=b':' | b'.')).count());
    let is_labelled = is_one_of(label, &["took", "elapsed", "duration", "in"]);
    Some((
        is_labelled.then(|| scaled(clock.trim_end_matches('.'), Unit::SECONDS))??,
        after,
    ))
}

/// The reason to take a time for the line's duration. The greatest is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Unlabelled,
    Sentence,
    Label,
    Total,
}

fn evidence(before: &str, after: &str, is_measured: bool) -> Option<Evidence> {
    let mut words = before.rsplit([' ', '\t', '|']).filter(|word| !bare(word).is_empty());
    let raw = words.next().unwrap_or_default();
    let label = bare(raw).rsplit([',', ';', '(', '[', '{']).next().unwrap_or_default();
    let qualifier = words.clone().next().filter(|word| word.ends_with(char::is_alphabetic));
    let qualifier = bare(qualifier.unwrap_or_default());
    let next = after
        .strip_prefix(' ')
        .and_then(|rest| rest.split(' ').next())
        .unwrap_or_default();
    let is_name = |word: &str| !word.contains('/');
    let is_excluded = |word: &str| is_name(word) && (is_hypothetical(word) || units::is_excluded(word));
    let is_bound = matches!(
        before.trim_end().as_bytes(),
        [.., b' ', b'>' | b'<'] | [.., b'>' | b'<', b'=']
    );
    if is_bound || raw.contains('?') && before.ends_with(raw) || matches!(next, "ago" | "timeout" | "remaining") {
        None
    } else if before.ends_with(") = ") && before.contains(") + ") {
        // systemd adds up the phases of a start.
        Some(Evidence::Total)
    } else if label == "in" {
        // A request's own time precedes those of its parts.
        is_past(words, is_measured).then_some(if is_measured {
            Evidence::Total
        } else {
            Evidence::Sentence
        })
    } else if is_one_of(label, &["took", "taken", "spent", "done"])
        || qualifier == "too"
        || bare(next) == "elapsed" && !next.contains([':', '='])
    {
        Some(Evidence::Label)
    } else if is_measured
        && before.ends_with('(')
        && after.trim_end() == ")"
        && !is_hypothetical(label)
        && label != "timeout"
    {
        // Active Record names a model here, which may be any word.
        Some(Evidence::Unlabelled)
    } else if is_excluded(label) || is_name(label) && is_excluded(qualifier) {
        None
    } else if is_name(label) && units::rank(label).is_some_and(|rank| !rank.is_partial) {
        Some(if qualifier.eq_ignore_ascii_case("total") {
            Evidence::Total
        } else {
            Evidence::Label
        })
    } else if label == "after"
        && (is_one_of(qualifier, &["completed", "finished", "succeeded", "failed"])
            || before.contains("End processing HTTP"))
    {
        Some(Evidence::Sentence)
    } else {
        (is_measured && !before.ends_with('=')).then_some(Evidence::Unlabelled)
    }
}

/// Returns the duration in a line. `is_measured` tells whether it logs a request or a statement, whose time needs no label.
pub(super) fn duration(text: &str, is_measured: &dyn Fn() -> bool) -> Option<Duration> {
    let (b, measured) = (text.as_bytes(), std::cell::LazyCell::new(is_measured));
    let starts_number = |i: &usize| {
        b[*i].is_ascii_digit()
            && match b[..*i] {
                [.., b'0'..=b'9', b':' | b','] => false,
                [.., c] => b" \t([=:|~,\"'".contains(&c),
                [] => true,
            }
    };
    let (mut best, mut end) = (None, 0);
    for start in (0..b.len().min(MAX_TEXT_BYTES)).filter(starts_number) {
        let found = (start >= end).then(|| leading_duration(&text[start..]).or_else(|| labelled_clock(text, start)));
        let Some((duration, after)) = found.flatten() else {
            continue;
        };
        end = text.len() - after.len();
        if let Some(found) = evidence(&text[..start], after, *measured)
            // Of times without labels, the longest is the total.
            && best.is_none_or(|(known, time)| found > known || known == Evidence::Unlabelled && duration > time)
        {
            best = Some((found, duration));
        }
    }
    best.map(|(_, duration)| duration)
}
