//! Expands paths in configuration files and prompts, where no shell does it.

use std::path::PathBuf;

/// Expands a leading `~`, `$NAME` and `${NAME}`. A variable that is not set stays as written, so that an error shows it.
#[must_use]
pub fn expand(path: &str) -> PathBuf {
    expand_with(path, |name| std::env::var(name).ok()).into()
}

/// Like [`expand`], with the variables that `lookup` returns.
pub fn expand_with(path: &str, lookup: impl Fn(&str) -> Option<String>) -> String {
    let (mut expanded, mut rest) = match (path.strip_prefix('~'), lookup("HOME")) {
        (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => (home, rest),
        _ => (String::new(), path),
    };
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        let braced = after.strip_prefix('{').and_then(|inner| inner.split_once('}'));
        let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, tail) = braced.unwrap_or_else(|| after.split_at(end.unwrap_or(after.len())));
        let value = Some(name).filter(|name| !name.is_empty()).and_then(&lookup);
        expanded.push_str(value.as_deref().unwrap_or("$"));
        rest = if value.is_some() { tail } else { after };
    }
    expanded + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expands_the_home_directory_and_variables_that_are_set() {
        let lookup = |name: &str| (name == "HOME").then(|| "/home/$kim".to_owned());
        for (path, expected) in [
            ("~", "/home/$kim"),
            ("~/a", "/home/$kim/a"),
            ("$HOME/a", "/home/$kim/a"),
            ("x${HOME}y", "x/home/$kimy"),
            ("~a/~", "~a/~"),
            ("$UNSET/${UNSET}/$/${/é$", "$UNSET/${UNSET}/$/${/é$"),
        ] {
            assert_eq!(expand_with(path, lookup), expected);
        }
    }
}
