//! Expands ranges of host names, and folds names into them.
//!
//! The forms are those of a shell (`web{1..40}`, `{web,db}1`), ClusterShell (`web[1-3,7]`) and Ansible (`web[01:10]`).

use std::{cmp::Ordering, collections::BTreeMap};

use crate::{Error, destination::is_ipv6};

/// The most names that one text or fleet may stand for.
pub const MAX_HOSTS: usize = 10_000;
const MAX_TEXT_BYTES: usize = 256 << 10;
/// The most ranges in one name.
const MAX_RANGES: usize = 16;

/// Splits at the separators that are outside of brackets and braces.
pub fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut depth = 0_i32;
    text.split(move |c| {
        depth += i32::from("[{".contains(c)) - i32::from("]}".contains(c));
        depth <= 0 && c == separator
    })
}

/// Returns the names that a comma-separated list with ranges stands for, in order.
pub fn expand(text: &str) -> Result<Vec<String>, Error> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(Error::host(&format!("{text:.40}"), "the list is longer than 256 KiB"));
    }
    let mut names = Vec::new();
    for part in split(text, ',').filter(|part| !part.is_empty()) {
        expand_name("", part, 0, &mut names).map_err(|reason| Error::host(part, reason))?;
    }
    if names.is_empty() {
        return Err(Error::host(text, "the name is empty"));
    }
    Ok(names)
}

fn too_many() -> String {
    format!("it stands for more than {MAX_HOSTS} hosts")
}

fn expand_name(prefix: &str, text: &str, ranges: usize, names: &mut Vec<String>) -> Result<(), String> {
    let Some(start) = text.find(['[', '{']) else {
        names.push(format!("{prefix}{text}"));
        return if names.len() > MAX_HOSTS {
            Err(too_many())
        } else {
            Ok(())
        };
    };
    if ranges == MAX_RANGES {
        return Err(format!("it has more than {MAX_RANGES} ranges"));
    }
    let mut depth = 0;
    let length = text[start..].find(|c| {
        depth += i32::from("[{".contains(c)) - i32::from("]}".contains(c));
        depth == 0
    });
    let end = start + length.ok_or("a bracket is not closed")?;
    let (prefix, inner, rest) = (
        prefix.to_owned() + &text[..start],
        &text[start + 1..end],
        &text[end + 1..],
    );
    let is_brace = text[start..].starts_with('{');
    if !is_brace && is_ipv6(inner) {
        return expand_name(&format!("{prefix}[{inner}]"), rest, ranges + 1, names);
    }
    let items = Vec::from_iter(split(inner, ',').map(str::trim));
    for item in &items {
        let bounds = match is_brace {
            true if items.len() > 1 => {
                expand_name(&prefix, &format!("{item}{rest}"), ranges + 1, names)?;
                continue;
            }
            true => Vec::from_iter(item.split("..")),
            false => Vec::from_iter(item.split(['-', ':', '/'])),
        };
        for value in sequence(&bounds)? {
            expand_name(&format!("{prefix}{value}"), rest, ranges + 1, names)?;
        }
    }
    Ok(())
}

/// Returns the numbers or letters from a first to a last one, with an optional step. A leading zero sets the width.
fn sequence(bounds: &[&str]) -> Result<Vec<String>, String> {
    let invalid = || "expected a range such as {1..40}, [1-3,7] or [01:10]".to_owned();
    let (first, last, step) = match *bounds {
        [only] => (only, only, 1),
        [first, last] => (first, last, 1),
        [first, last, step] => (first, last, step.parse().ok().filter(|n| *n > 0).ok_or_else(invalid)?),
        _ => return Err(invalid()),
    };
    // Ansible reads `[:3]` as `[0:3]`.
    let first = if first.is_empty() && !last.is_empty() {
        "0"
    } else {
        first
    };
    let values = match (
        first.as_bytes(),
        last.as_bytes(),
        first.parse::<u64>(),
        last.parse::<u64>(),
    ) {
        (_, _, Ok(from), Ok(to)) if to.saturating_sub(from) / step as u64 >= MAX_HOSTS as u64 => return Err(too_many()),
        (_, _, Ok(from), Ok(to)) => {
            let width = if first.starts_with('0') { first.len() } else { 0 };
            Vec::from_iter((from..=to).step_by(step).map(|n| format!("{n:0width$}")))
        }
        ([from], [to], ..) if from.is_ascii_alphabetic() && to.is_ascii_alphabetic() => {
            let letters = (*from..=*to).filter(u8::is_ascii_alphabetic).step_by(step);
            Vec::from_iter(letters.map(|letter| char::from(letter).to_string()))
        }
        _ => return Err(invalid()),
    };
    if values.is_empty() {
        return Err(format!("the range from {first} to {last} is reversed"));
    }
    Ok(values)
}

/// Splits a name into runs of digits and runs of other characters.
fn runs(name: &str) -> impl Iterator<Item = &str> {
    let mut rest = name;
    std::iter::from_fn(move || {
        let is_digit = rest.chars().next()?.is_ascii_digit();
        let run;
        (run, rest) = rest.split_at(
            rest.find(|c: char| c.is_ascii_digit() != is_digit)
                .unwrap_or(rest.len()),
        );
        Some(run)
    })
}

/// Orders names so that `web9` comes before `web10`.
pub fn compare(a: &str, b: &str) -> Ordering {
    fn key(run: &str) -> (Option<u64>, &str) {
        (run.parse().ok(), run)
    }
    runs(a).map(key).cmp(runs(b).map(key))
}

/// Names that differ in one number: the text before and after it, and its values.
type Series<'a> = BTreeMap<(&'a str, &'a str), Vec<&'a str>>;

fn series<'a>(names: &[&'a str], position: usize) -> Series<'a> {
    let mut all = Series::new();
    for name in names {
        let start: usize = runs(name).take(position).map(str::len).sum();
        let end = start + runs(name).nth(position).map_or(0, str::len);
        let values = all.entry((&name[..start], &name[end..])).or_default();
        values.push(&name[start..end]);
    }
    all
}

/// Returns names as ClusterShell writes them: `db1,web[2,7-9]`. [`expand`] reads it.
pub fn fold<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let is_number = |run: &str| run.len() < 19 && run.starts_with(|c: char| c.is_ascii_digit());
    let mut shapes = BTreeMap::<Vec<Option<&str>>, Vec<&str>>::new();
    for name in names {
        // A range within an IPv6 address could not be read again.
        let shape = match name.matches(':').count() > 1 {
            true => vec![Some(name)],
            false => runs(name).map(|run| Some(run).filter(|run| !is_number(run))).collect(),
        };
        shapes.entry(shape).or_default().push(name);
    }
    let mut parts = Vec::new();
    for (shape, mut names) in shapes {
        names.sort_by(|a, b| compare(a, b));
        names.dedup();
        let positions = (0..shape.len()).rev().filter(|position| shape[*position].is_none());
        let Some(fewest) = positions.map(|at| series(&names, at)).min_by_key(Series::len) else {
            parts.extend(names.into_iter().map(str::to_owned));
            continue;
        };
        parts.extend(fewest.into_iter().map(|((before, after), values)| match values[..] {
            [only] => format!("{before}{only}{after}"),
            _ => format!("{before}[{}]{after}", fold_numbers(&values)),
        }));
    }
    parts.sort_by(|a, b| compare(a, b));
    parts.join(",")
}

fn fold_numbers(values: &[&str]) -> String {
    let is_next = |a: &&str, b: &&str| {
        let width = a.len();
        a.parse::<u64>().is_ok_and(|n| format!("{:0width$}", n + 1) == *b)
    };
    let text = |run: &[&str]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run.concat(),
    };
    Vec::from_iter(values.chunk_by(is_next).map(text)).join(",")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_ranges_of_shells_clustershell_and_ansible_expand() {
        for (text, expected) in [
            ("web{1..3},db1", "web1 web2 web3 db1"),
            ("web{08..10}", "web08 web09 web10"),
            ("web{1..5..2}", "web1 web3 web5"),
            ("{web,db{1..2}}.a", "web.a db1.a db2.a"),
            ("web[1-2,7]", "web1 web2 web7"),
            ("web[1-5/2]", "web1 web3 web5"),
            ("web[01:03:2]", "web01 web03"),
            ("r[1-2]n[a:b]", "r1na r1nb r2na r2nb"),
            ("ops@10.0.0.[9-10]:22", "ops@10.0.0.9:22 ops@10.0.0.10:22"),
            ("[::1]:220[1-2]", "[::1]:2201 [::1]:2202"),
        ] {
            assert_eq!(expand(text).unwrap().join(" "), expected);
        }
    }

    #[test]
    fn an_invalid_range_names_its_fault() {
        for (text, expected) in [
            ("web[3-1]", "reversed"),
            ("web{1..", "not closed"),
            ("web[]", "expected a range"),
            ("web[1-x]", "expected a range"),
            ("web[1-5/0]", "expected a range"),
            ("web[1-99999999999]", "more than 10000"),
            ("a[1-200]b[1-200]", "more than 10000"),
            (&"{a,".repeat(40), "not closed"),
            (&"[1]".repeat(40), "more than 16 ranges"),
            (",", "empty"),
        ] {
            let error = expand(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn names_fold_at_the_number_that_varies() {
        for (names, expected) in [
            ("web9 web2 web7", "web[2,7,9]"),
            ("web10 web9 web8 db1 lb", "db1,lb,web[8-10]"),
            ("web09 web10 web1", "web[1,09-10]"),
            ("web1.dc2 web2.dc2", "web[1-2].dc2"),
            ("10.0.0.1:22 10.0.0.2:22", "10.0.0.[1-2]:22"),
            ("::1 ::2", "::1,::2"),
        ] {
            assert_eq!(fold(names.split(' ')), expected);
        }
    }

    proptest! {
        #[test]
        fn folded_names_expand_to_themselves(names in prop::collection::btree_set("[ab][019]{0,3}(-[01]{1,2})?", 1..40)) {
            let mut again = expand(&fold(names.iter().map(String::as_str))).unwrap();
            again.sort();
            prop_assert_eq!(again, Vec::from_iter(names));
        }

        #[test]
        fn any_text_expands_or_is_refused(text in "[a1é\\[\\]{},.:/-]{0,16}") {
            prop_assert!(expand(&text).map_or(true, |names| !names.is_empty()));
        }
    }
}
