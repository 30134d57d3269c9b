//! The user's query, its compiled matcher, and errors with their positions.

use std::{ops::Range, path::Path};

use grep_matcher::Matcher;
use grep_regex::{RegexMatcher, RegexMatcherBuilder};
use ignore::{
    overrides::{Override, OverrideBuilder},
    types::{Types, TypesBuilder},
};
use serde::{Deserialize, Serialize};

/// Case sensitivity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Case {
    /// Case-insensitive unless the text has an uppercase letter.
    #[default]
    Smart,
    /// Case-insensitive.
    Insensitive,
    /// Case-sensitive.
    Sensitive,
}

impl Case {
    /// Returns the next mode in the cycle.
    #[must_use]
    pub const fn next(self) -> Self {
        match self {
            Self::Smart => Self::Insensitive,
            Self::Insensitive => Self::Sensitive,
            Self::Sensitive => Self::Smart,
        }
    }

    /// Returns the mode's label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Smart => "smart",
            Self::Insensitive => "ignore",
            Self::Sensitive => "match",
        }
    }
}

/// A search query with its options.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// The text or the regular expression. An empty one finds nothing.
    pub text: String,
    /// Whether it is a regular expression.
    pub regex: bool,
    /// Whether only whole words match.
    pub word: bool,
    /// Case sensitivity.
    pub case: Case,
    /// Whether hidden files are searched too.
    pub hidden: bool,
    /// Space-separated globs, as for `rg -g`: `*.rs !target/**`.
    pub globs: String,
    /// Space-separated file types, as for `rg -t`, or `rg -T` with a leading `!`: `rust !js`.
    pub types: String,
}

/// The query field that has an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Field {
    /// The text.
    Text,
    /// The globs.
    Globs,
    /// The types.
    Types,
}

/// An invalid query.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct QueryError {
    /// The invalid field.
    pub field: Field,
    /// A one-line message.
    pub message: String,
    /// The invalid byte range in the field.
    pub span: Range<usize>,
}

/// A compiled query. Clones share the matcher.
#[derive(Debug, Clone)]
pub struct CompiledQuery {
    /// The source query.
    pub query: Query,
    /// The matcher.
    pub matcher: RegexMatcher,
    types: Types,
}

/// Splits a field into words with their byte ranges.
fn words(text: &str) -> impl Iterator<Item = (Range<usize>, &str)> {
    text.split([' ', '\t', ',']).filter(|w| !w.is_empty()).map(|w| {
        let from = w.as_ptr() as usize - text.as_ptr() as usize;
        (from..from + w.len(), w)
    })
}

/// Returns the last non-empty line of a multi-line error.
fn one_line(text: &str) -> String {
    let line = text
        .lines()
        .map(str::trim)
        .rfind(|l| !l.is_empty())
        .unwrap_or(text.trim());
    line.strip_prefix("error: ").unwrap_or(line).to_owned()
}

impl Query {
    /// Returns whether the text is matched literally.
    #[must_use]
    pub fn is_literal(&self) -> bool {
        !self.regex || !self.text.chars().any(regex_syntax::is_meta_character)
    }

    /// Returns whether every line that matches `self` also matches `other`, so that only `other`'s results need to be
    /// searched.
    #[must_use]
    pub fn narrows(&self, other: &Self) -> bool {
        !other.text.is_empty()
            && self.is_literal()
            && other.is_literal()
            && self.text.contains(&other.text)
            && !other.word
            && (self.case == other.case || other.case == Case::Insensitive)
            && (self.hidden, &self.globs, &self.types) == (other.hidden, &other.globs, &other.types)
    }

    /// Returns whether the text asks for a carriage return. Otherwise one before a line feed belongs to the line end.
    pub fn names_carriage_return(&self) -> bool {
        let escapes = [r"\r", r"\x0d", r"\x0D"];
        self.text.contains('\r') || self.regex && escapes.iter().any(|escape| self.text.contains(escape))
    }

    /// Compiles the query. Fails if the expression, a glob or a type is invalid. The error includes its position.
    pub fn compile(&self) -> Result<CompiledQuery, QueryError> {
        let wrong = |message: String, span: Range<usize>| QueryError {
            field: Field::Text,
            message,
            span,
        };
        if self.regex {
            // Parse separately first, because only the parser reports error positions.
            let parsed = regex_syntax::ParserBuilder::new().utf8(false).build().parse(&self.text);
            match parsed {
                Ok(_) => {}
                Err(regex_syntax::Error::Parse(e)) => {
                    let s = e.span();
                    return Err(wrong(e.kind().to_string(), s.start.offset..s.end.offset));
                }
                Err(regex_syntax::Error::Translate(e)) => {
                    let s = e.span();
                    return Err(wrong(e.kind().to_string(), s.start.offset..s.end.offset));
                }
                Err(e) => return Err(wrong(one_line(&e.to_string()), 0..self.text.len())),
            }
        }
        let mut b = RegexMatcherBuilder::new();
        b.multi_line(true)
            .unicode(true)
            .fixed_strings(!self.regex)
            .word(self.word)
            .crlf(!self.names_carriage_return())
            .line_terminator(Some(b'\n'));
        match self.case {
            Case::Smart => b.case_smart(true),
            Case::Insensitive => b.case_insensitive(true),
            Case::Sensitive => &mut b,
        };
        let matcher = b
            .build(&self.text)
            .map_err(|e| wrong(one_line(&e.to_string()), 0..self.text.len()))?;
        self.overrides(Path::new("/"))?;
        Ok(CompiledQuery {
            types: self.compile_types()?,
            query: self.clone(),
            matcher,
        })
    }

    fn compile_types(&self) -> Result<Types, QueryError> {
        let mut b = TypesBuilder::new();
        if self.types.trim().is_empty() {
            return Ok(Types::empty());
        }
        b.add_defaults();
        let known: Vec<String> = b.definitions().iter().map(|d| d.name().to_owned()).collect();
        for (span, w) in words(&self.types) {
            let name = w.strip_prefix('!').unwrap_or(w);
            if name != "all" && !known.iter().any(|k| k == name) {
                return Err(QueryError {
                    field: Field::Types,
                    message: format!("unknown file type \u{201c}{name}\u{201d}"),
                    span,
                });
            }
            if w.starts_with('!') {
                b.negate(name);
            } else {
                b.select(name);
            }
        }
        b.build().map_err(|e| QueryError {
            field: Field::Types,
            message: one_line(&e.to_string()),
            span: 0..self.types.len(),
        })
    }

    /// Compiles the globs for the files below `root`.
    pub fn overrides(&self, root: &Path) -> Result<Override, QueryError> {
        let mut b = OverrideBuilder::new(root);
        for (span, w) in words(&self.globs) {
            b.add(w).map_err(|e| QueryError {
                field: Field::Globs,
                message: one_line(&e.to_string()),
                span,
            })?;
        }
        b.build().map_err(|e| QueryError {
            field: Field::Globs,
            message: one_line(&e.to_string()),
            span: 0..self.globs.len(),
        })
    }

    /// Returns the equivalent ripgrep command line.
    #[must_use]
    pub fn rg_command(&self, root: Option<&str>) -> String {
        let mut out = vec!["rg".to_owned()];
        let mut flag = |f: &str| out.push(f.to_owned());
        if !self.regex {
            flag("-F");
        }
        if self.word {
            flag("-w");
        }
        match self.case {
            Case::Smart => flag("-S"),
            Case::Insensitive => flag("-i"),
            Case::Sensitive => {}
        }
        if self.hidden {
            flag("--hidden");
        }
        for (_, w) in words(&self.globs) {
            flag(&format!("-g {}", shell_quote(w)));
        }
        for (_, w) in words(&self.types) {
            match w.strip_prefix('!') {
                Some(t) => flag(&format!("-T {}", shell_quote(t))),
                None => flag(&format!("-t {}", shell_quote(w))),
            }
        }
        flag(&format!("-e {}", shell_quote(&self.text)));
        if let Some(r) = root {
            flag(&format!("-- {}", shell_quote(r)));
        }
        out.join(" ")
    }
}

impl CompiledQuery {
    /// Returns the filter for file types.
    pub const fn types(&self) -> &Types {
        &self.types
    }

    /// Returns the first `most` matches in a line.
    #[must_use]
    pub fn marks(&self, line: &[u8], most: usize) -> Vec<Range<usize>> {
        let mut marks = Vec::new();
        // An error of the matcher leaves the line without marks.
        let _ = self.matcher.find_iter(line, |m| {
            marks.push(m.start()..m.end());
            marks.len() < most
        });
        marks
    }
}

/// Quotes a word for a shell.
#[must_use]
pub fn shell_quote(word: &str) -> String {
    qd_os::text::shell_quote(word).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn q(text: &str) -> Query {
        Query {
            text: text.to_owned(),
            ..Query::default()
        }
    }

    fn re(text: &str) -> Query {
        Query { regex: true, ..q(text) }
    }

    #[test]
    fn an_error_has_its_place() {
        let e = re("foo(bar").compile().unwrap_err();
        assert_eq!((e.field, e.span.clone()), (Field::Text, 3..4));
        assert!(e.message.contains("unclosed group"), "{}", e.message);
        let e = re("a\\p{Nope}").compile().unwrap_err();
        assert_eq!(e.span, 1..9);
        let e = Query {
            globs: "*.rs [z".into(),
            ..q("x")
        };
        let e = e.compile().unwrap_err();
        assert_eq!((e.field, e.span), (Field::Globs, 5..7));
        let e = Query {
            types: "rust nope".into(),
            ..q("x")
        };
        let e = e.compile().unwrap_err();
        assert_eq!((e.field, e.span), (Field::Types, 5..9));
        // A fixed text may hold what an expression may not.
        assert!(q("foo(").compile().is_ok());
    }

    #[test]
    fn case_is_smart_unless_it_is_not() {
        let found = |q: &Query, t: &str| q.compile().unwrap().matcher.is_match(t.as_bytes()).unwrap();
        assert!(found(&q("abc"), "xABCx"));
        assert!(!found(&q("aBc"), "xabcx"));
        let s = Query {
            case: Case::Sensitive,
            ..q("abc")
        };
        assert!(!found(&s, "ABC"));
        let w = Query { word: true, ..q("abc") };
        assert!(found(&w, "x abc.") && !found(&w, "xabc"));
    }

    #[test]
    fn narrowing_is_only_where_it_is_safe() {
        assert!(q("foob").narrows(&q("foo")));
        assert!(q("foo").narrows(&q("foo")));
        assert!(!q("fo").narrows(&q("foo")));
        assert!(!q("foo").narrows(&q("")));
        assert!(re("foob").narrows(&re("foo")));
        assert!(!re("foo.").narrows(&re("foo")));
        assert!(!re("fooo*").narrows(&re("foo")));
        let word = |t: &str| Query { word: true, ..q(t) };
        assert!(word("foob").narrows(&q("foo")));
        assert!(!word("foob").narrows(&word("foo")));
        let case = |t: &str, case| Query { case, ..q(t) };
        assert!(case("foo", Case::Sensitive).narrows(&case("foo", Case::Insensitive)));
        assert!(!case("foo", Case::Insensitive).narrows(&case("foo", Case::Sensitive)));
        let glob = Query {
            globs: "*.c".into(),
            ..q("foob")
        };
        assert!(!glob.narrows(&q("foo")));
    }

    #[test]
    fn rg_command_is_equivalent() {
        let query = Query {
            text: "it's".into(),
            word: true,
            hidden: true,
            globs: "*.rs !x y".into(),
            types: "rust,!js".into(),
            ..Query::default()
        };
        assert_eq!(
            query.rg_command(Some("/srv/a b")),
            "rg -F -w -S --hidden -g '*.rs' -g '!x' -g y -t rust -T js -e 'it'\\''s' -- '/srv/a b'"
        );
    }
}
