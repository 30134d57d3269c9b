//! Reads environment variables from files and processes. Their values may be secrets, and are only compared.

use std::collections::BTreeMap;

use qd_inspect::ProcessDir;

/// A longer name is rather a line of an encoded key.
const MAX_NAME_BYTES: usize = 60;

fn is_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_letter)
}

/// Parses `NAME=value` lines. A value is `None` if programs read it differently, as with escapes and substitutions.
pub(super) fn parse(text: &str) -> BTreeMap<String, Option<String>> {
    let mut variables = BTreeMap::new();
    let mut lines = text.trim_start_matches('\u{feff}').lines();
    while let Some(line) = lines.next() {
        let Some((name, value)) = line.trim().trim_start_matches("export ").split_once('=') else {
            continue;
        };
        let (name, value) = (name.trim(), value.trim());
        if name.starts_with('#') {
            continue;
        }
        let plain = match value.chars().next() {
            Some(mark @ ('"' | '\'')) => {
                let inner = value[1..].split_once(mark).map(|(inner, _)| inner);
                // The further lines of a value are no variables.
                if inner.is_none() {
                    lines.find(|next| next.contains(mark));
                }
                inner
            }
            _ => Some(value).filter(|value| !value.contains(" #") && !value.contains("\t#")),
        };
        // The last line of an encoded key ends with its padding.
        let is_padding = value.bytes().all(|byte| byte == b'=') && name != name.to_uppercase();
        if is_name(name) && !is_padding {
            let plain = plain.filter(|value| !value.contains(['$', '\\', '\r', char::REPLACEMENT_CHARACTER]));
            variables.insert(name.to_owned(), plain.map(str::to_owned));
        }
    }
    variables
}

/// Returns the variables with which a process started, or `None` if they are hidden or its title has overwritten them.
pub(super) fn from_process(pid: u32) -> Option<BTreeMap<String, String>> {
    let environment = ProcessDir::new(pid).environment();
    let pairs = environment.iter().map(|variable| {
        let (name, value) = variable.split_once('=').filter(|(name, _)| !name.contains(' '))?;
        Some((name.to_owned(), value.to_owned()))
    });
    let variables: BTreeMap<String, String> = pairs.collect::<Option<_>>()?;
    variables.contains_key("PATH").then_some(variables)
}

/// Replaces `$NAME` and `${NAME}` as Compose does. Returns `None` if a variable is unknown, as a shell may have set it.
pub(super) fn interpolate(text: &str, variables: &BTreeMap<String, Option<String>>) -> Option<String> {
    let (mut result, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        result += before;
        if let Some(after) = after.strip_prefix('$') {
            result.push('$');
            rest = after;
            continue;
        }
        let name_length = |text: &str| {
            let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
            end.unwrap_or(text.len())
        };
        let (expression, after) = match after.strip_prefix('{') {
            Some(inner) => inner.split_once('}')?,
            None => after.split_at(name_length(after)),
        };
        let (name, modifier) = expression.split_at(name_length(expression));
        let value = variables.get(name)?.as_ref()?;
        // A default or a requirement has no effect on a value that is set.
        let is_neutral = modifier.trim_start_matches(':').starts_with(['-', '?']) && !modifier.contains('$');
        if !modifier.is_empty() && (!is_neutral || value.is_empty()) {
            return None;
        }
        result += value;
        rest = after;
    }
    Some(result + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_value_becomes_a_name() {
        let text = "# A=1\nexport B=\"x y\" # note\nKEY=\"-----BEGIN\nINNER=secret\n-----END\"\nc2VjcmV0==\nC=$B\nD=";
        let variables = parse(text);
        let found = Vec::from_iter(variables.iter().map(|(name, value)| (name.as_str(), value.as_deref())));
        assert_eq!(found, [("B", Some("x y")), ("C", None), ("D", Some("")), ("KEY", None)]);
    }

    #[test]
    fn a_value_that_the_shell_may_have_set_is_unknown() {
        let variables = parse("A=1");
        for (text, expected) in [
            ("x${A}y$A$$", Some("x1y1$")),
            ("${A:-2}", Some("1")),
            ("${A:+2}", None),
            ("${B:-2}", None),
            ("${A", None),
        ] {
            assert_eq!(interpolate(text, &variables).as_deref(), expected, "{text}");
        }
    }
}
