//! Files that list hosts.
//!
//! clush reads each word of a line as a host, pssh reads `HOST USER`, and /etc/hosts has `ADDRESS NAME ALIAS`. A line
//! that could be either of the last two is refused.

use std::{net::IpAddr, path::Path};

use qd_ssh::{Destination, ranges};

use super::{Result, invalid, patterns::split_list, read_text, shape};

/// Returns the patterns in a file.
pub(super) fn read(path: &Path) -> Result<Vec<String>> {
    let mut patterns = Vec::new();
    for (index, line) in read_text(path)?.lines().enumerate() {
        let line = Vec::from_iter(line.split('#').next().unwrap_or_default().split_whitespace()).join(" ");
        let words = Vec::from_iter(split_list(&line).into_iter().filter(|word| !word.is_empty()));
        let ambiguous = |reason| format!("ambiguous line `{line:.100}`: {reason}; write one [USER@]HOST on each line");
        let problem = words.iter().find_map(|word| check_word(word).err());
        if let Some(reason) = problem.or_else(|| ambiguity(&line, &words).map(ambiguous)) {
            return Err(invalid(path, Some(index + 1), reason));
        }
        patterns.extend(words.into_iter().map(str::to_owned));
    }
    if patterns.is_empty() {
        return Err(invalid(path, None, "it names no host"));
    }
    Ok(patterns)
}

fn check_word(word: &str) -> std::result::Result<(), String> {
    if word.contains('=') || word.starts_with('[') && word.ends_with(']') && !word.contains(':') {
        return Err(format!(
            "invalid host {word:?}: pass an Ansible inventory with --inventory"
        ));
    }
    let check = |name: &String| Destination::parse(&name.replace(['*', '?'], "x")).map(drop);
    let names = ranges::expand(word.trim_start_matches(['!', '&', '@']));
    (names.and_then(|names| names.iter().try_for_each(check))).map_err(|error| error.to_string())?;
    // ssh would take a port in a second column for an address.
    if word.bytes().all(|byte| byte.is_ascii_digit()) {
        Err(format!("invalid host `{word}`: write a port as HOST:PORT"))
    } else if word.contains('\u{fffd}') {
        Err("invalid text: expected UTF-8".to_owned())
    } else {
        Ok(())
    }
}

/// Returns why the words of a line may be something other than separate hosts.
fn ambiguity(line: &str, words: &[&str]) -> Option<String> {
    let (first, rest) = words.split_first()?;
    if first.starts_with('!') {
        let word = rest.iter().find(|word| !word.starts_with(['!', '&']))?;
        return Some(format!("the ! does not apply to `{word}`"));
    }
    let name = ranges::expand(first).ok()?.into_iter().next()?;
    let destination = Destination::parse(&name.replace(['*', '?'], "1")).ok()?;
    let host = destination.host();
    let is_address = |text: &str| text.parse::<IpAddr>().is_ok();
    let is_short_form = |short: &str, long: &str| long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'));
    let is_plain = |text: &str| !text.contains(|c: char| c.is_ascii_digit() || c == '.');
    let may_be_user = |word: &str| match rest {
        _ if is_address(word) || ranges::split(line, ',').count() >= words.len() => false,
        [_] => {
            let domains = host.split_once('.').zip(word.split_once('.'));
            shape(host) != shape(word) && domains.is_none_or(|(a, b)| a.1 != b.1)
        }
        _ => is_plain(word) && !is_plain(host),
    };
    // A word with a user, a port, a range or a wildcard can only be a host.
    let is_bare = |word: &&&str| Destination::parse(word).is_ok_and(|it| it.host() == **word);
    rest.iter().filter(is_bare).find_map(|word| {
        if is_address(host) != is_address(word) || is_short_form(host, word) || is_short_form(word, host) {
            Some(format!("`{first}` and `{word}` may be the same host"))
        } else {
            may_be_user(word).then(|| format!("`{word}` may be a user or another host"))
        }
    })
}
