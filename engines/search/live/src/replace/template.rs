//! Checks the references to capture groups in a replacement. The matcher would expand an unknown one to nothing.

use grep_matcher::Matcher;

use crate::CompiledQuery;

/// A reference to a group that the expression does not have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A group's number is directly followed by text, as in `$1_new`.
    #[error("group `{group}{text}` not found: write ${{{group}}}{text}")]
    MissingBraces {
        /// The number.
        group: String,
        /// The text after it.
        text: String,
    },
    /// Any other unknown name or number.
    #[error("group `{0}` not found: write $$ for a dollar sign")]
    UnknownGroup(String),
}

/// Fails at the first reference to a group that the query lacks. The template of a literal query has no references.
pub fn check_template(compiled: &CompiledQuery, template: &str) -> Result<(), TemplateError> {
    if !compiled.query.regex {
        return Ok(());
    }
    let exists = |name: &str| match name.parse::<usize>() {
        Ok(index) => index < compiled.matcher.capture_count(),
        Err(_) => compiled.matcher.capture_index(name).is_some(),
    };
    let after_dollars = template.split("$$").flat_map(|part| part.split('$').skip(1));
    let Some(name) = after_dollars.filter_map(group_name).find(|name| !exists(name)) else {
        return Ok(());
    };
    let (group, text) = name.split_at(name.bytes().take_while(u8::is_ascii_digit).count());
    Err(if exists(group) {
        TemplateError::MissingBraces {
            group: group.to_owned(),
            text: text.to_owned(),
        }
    } else {
        TemplateError::UnknownGroup(name.to_owned())
    })
}

/// Returns the name that the text after a `$` starts with, bare or in braces.
fn group_name(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('{').unwrap_or(text);
    let (name, rest) = inner.split_at(
        inner
            .bytes()
            .take_while(|b| b.is_ascii_alphanumeric() || *b == b'_')
            .count(),
    );
    (!name.is_empty() && (!text.starts_with('{') || rest.starts_with('}'))).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Query;

    #[test]
    fn unknown_groups_are_refused() {
        let check = |regex, template| {
            let query = Query {
                text: "(a)(?P<port>b)?".into(),
                regex,
                word: true,
                ..Query::default()
            };
            check_template(&query.compile().unwrap(), template).map_err(|error| error.to_string())
        };
        for valid in [
            "$0 $1$2 $port",
            "${1}_new",
            "$$remote_addr",
            "$$$1",
            "5$ $(date) ${A:-b} $é $",
        ] {
            assert_eq!(check(true, valid), Ok(()), "{valid}");
        }
        for invalid in ["$remote_addr", "${HOME}", "$3", "$10", "$$$x", "$ports"] {
            assert!(check(true, invalid).unwrap_err().contains("write $$"), "{invalid}");
            assert_eq!(check(false, invalid), Ok(()));
        }
        assert_eq!(
            check(true, "$1_new").unwrap_err(),
            "group `1_new` not found: write ${1}_new"
        );
    }
}
