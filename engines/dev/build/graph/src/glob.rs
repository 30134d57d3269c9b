//! Glob patterns with turbo's semantics.
//!
//! Patterns are matched by component rather than compiled to regular expressions. A build has hundreds of them, and
//! compiling them would take longer than the rest of a cached run.

use crate::disk::is_within;

const MAX_PATTERN_LENGTH: usize = 4096;
const MAX_ALTERNATIVES: usize = 1024;

/// An invalid pattern.
#[derive(Debug, Clone, thiserror::Error)]
#[error("invalid glob `{pattern}`: {cause}")]
pub struct GlobError {
    pattern: String,
    cause: &'static str,
}

/// A set of root-relative paths, given by patterns to include and to exclude.
///
/// `*`, `?` and `[a-z]` stay within one component and match leading dots. `**` matches any number of components,
/// `{a,b}` either alternative, and `\` escapes a character. `.` and `..` are resolved. An included path without wildcards,
/// and every excluded path, also covers everything below it.
#[derive(Debug, Clone, Default)]
pub struct GlobMatcher {
    pub(crate) include: Vec<Pattern>,
    exclude: Vec<Pattern>,
}

/// A pattern without alternatives.
#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// The leading components that have no wildcard.
    pub(crate) base: String,
    /// The other components. `None` is `**`.
    rest: Vec<Option<Vec<Token>>>,
    pub(crate) names_node_modules: bool,
}

/// The condition under which a pattern that matches a directory also covers everything below it.
#[derive(Clone, Copy, PartialEq)]
enum Descent {
    Always,
    IfLiteral,
    Never,
}

#[derive(Debug, Clone, PartialEq)]
enum Token {
    Literal(char),
    Star,
    Class {
        is_negated: bool,
        ranges: Vec<(char, char)>,
    },
}

impl GlobMatcher {
    /// Parses the patterns. None may leave the root.
    pub fn new(include: &[String], exclude: &[String]) -> Result<Self, GlobError> {
        Self::parse(include, exclude, Descent::Always)
    }

    /// Parses exclusions that apply to the paths of files, but not to the contents of a directory that they match.
    pub(crate) fn excluding_files(exclude: &[String]) -> Result<Self, GlobError> {
        Self::parse(&[], exclude, Descent::Never)
    }

    fn parse(include: &[String], exclude: &[String], exclusions: Descent) -> Result<Self, GlobError> {
        let parse = |patterns: &[String], descent| {
            let mut parsed = Vec::new();
            for pattern in patterns {
                let error = |cause| GlobError {
                    pattern: pattern.clone(),
                    cause,
                };
                for alternative in expand(pattern).map_err(error)? {
                    parsed.push(Pattern::parse(&alternative, descent).map_err(error)?);
                }
            }
            Ok(parsed)
        };
        Ok(Self {
            include: parse(include, Descent::IfLiteral)?,
            exclude: parse(exclude, exclusions)?,
        })
    }

    /// Returns whether a path is included and not excluded.
    pub fn is_match(&self, path: &str) -> bool {
        self.include.iter().any(|pattern| pattern.is_match(path)) && !self.is_excluded(path)
    }

    /// Returns a pattern that matches `literal`.
    pub fn escape(literal: &str) -> String {
        let escape = |character| {
            "\\*?[]{},("
                .contains(character)
                .then_some('\\')
                .into_iter()
                .chain([character])
        };
        literal.chars().flat_map(escape).collect()
    }

    /// Returns whether the included patterns of both can match the same file.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let reaches = |outer: &Pattern, inner: &Pattern| {
            is_within(&inner.base, &outer.base) && (outer.is_match(&inner.base) || outer.can_match_below(&inner.base))
        };
        let is_reached = |one| other.include.iter().any(|two| reaches(one, two) || reaches(two, one));
        self.include.iter().any(is_reached)
    }

    /// Returns whether everything below a directory is excluded too, so that a walk can skip it.
    pub(crate) fn is_tree_excluded(&self, directory: &str) -> bool {
        let is_recursive = |pattern: &&Pattern| match pattern.rest.as_slice() {
            [.., None] => true,
            [.., None, Some(last)] => *last == [Token::Star],
            _ => false,
        };
        self.exclude
            .iter()
            .filter(is_recursive)
            .any(|pattern| pattern.is_match(directory))
    }

    pub(crate) fn is_excluded(&self, path: &str) -> bool {
        self.exclude.iter().any(|pattern| pattern.is_match(path))
    }
}

impl Pattern {
    fn parse(text: &str, descent: Descent) -> Result<Self, &'static str> {
        if text.starts_with('/') {
            return Err("expected a relative path");
        }
        let mut components = Vec::new();
        for name in text.split('/') {
            match name {
                "" | "." => {}
                ".." => drop(components.pop().ok_or("it leaves the project's root")?),
                "**" => components.push(None),
                // turbo reads `**.ts` as `**/*.ts`.
                _ if name.starts_with("**") => components.extend([None, Some(tokenize(name)?)]),
                _ if name.ends_with("**") => components.extend([Some(tokenize(name)?), None]),
                _ => components.push(Some(tokenize(name)?)),
            }
        }
        let literal = |tokens: &Option<Vec<Token>>| -> Option<String> {
            let character = |token: &Token| {
                if let Token::Literal(value) = token {
                    Some(*value)
                } else {
                    None
                }
            };
            tokens.as_ref()?.iter().map(character).collect()
        };
        let base: Vec<String> = components.iter().map_while(literal).collect();
        if base.iter().any(|name| name == ".." || name == ".") {
            return Err("it has an escaped `.` or `..`");
        }
        let mut rest = components.split_off(base.len());
        // `a/**` matches everything below `a`, but not `a` itself.
        if matches!(rest.as_slice(), [None]) {
            rest.push(Some(vec![Token::Star]));
        }
        if descent == Descent::Always || descent == Descent::IfLiteral && rest.is_empty() {
            rest.push(None);
        }
        Ok(Self {
            base: base.join("/"),
            rest,
            names_node_modules: text.split('/').any(|name| name == "node_modules"),
        })
    }

    /// Returns the components of `path` after the base.
    fn below<'a>(&self, path: &'a str) -> Option<impl Iterator<Item = &'a str> + Clone + use<'a>> {
        is_within(path, &self.base).then(|| path[self.base.len()..].split('/').filter(|name| !name.is_empty()))
    }

    pub(crate) fn is_match(&self, path: &str) -> bool {
        let is_equal = |tokens: &Option<Vec<Token>>, name| tokens.as_ref().is_some_and(|it| matches_name(it, name));
        self.below(path)
            .is_some_and(|names| matches_sequence(&self.rest, names, Option::is_none, is_equal))
    }

    /// Returns whether a path below `directory` can match.
    pub(crate) fn can_match_below(&self, directory: &str) -> bool {
        let Some(names) = self.below(directory) else {
            return is_within(&self.base, directory);
        };
        let mut rest = self.rest.iter();
        for name in names {
            match rest.next() {
                Some(None) => return true,
                Some(Some(tokens)) if matches_name(tokens, name) => {}
                _ => return false,
            }
        }
        rest.next().is_some()
    }
}

/// Matches items against a pattern in which a star stands for any run of them. The time is at most quadratic.
fn matches_sequence<P, I: Iterator + Clone>(
    pattern: &[P],
    mut items: I,
    is_star: impl Fn(&P) -> bool,
    is_equal: impl Fn(&P, I::Item) -> bool,
) -> bool {
    let (mut position, mut retry) = (0, None);
    loop {
        if pattern.get(position).is_some_and(&is_star) {
            position += 1;
            retry = Some((position, items.clone()));
            continue;
        }
        let Some(item) = items.next() else {
            return position == pattern.len();
        };
        if pattern.get(position).is_some_and(|expected| is_equal(expected, item)) {
            position += 1;
        } else if let Some((after_star, start)) = &mut retry {
            start.next();
            (position, items) = (*after_star, start.clone());
        } else {
            return false;
        }
    }
}

fn matches_name(tokens: &[Token], name: &str) -> bool {
    let is_equal = |token: &Token, found: char| match token {
        Token::Class { is_negated, ranges } => ranges.iter().any(|it| (it.0..=it.1).contains(&found)) != *is_negated,
        token => *token == Token::Literal(found),
    };
    matches_sequence(tokens, name.chars(), |token| *token == Token::Star, is_equal)
}

fn tokenize(name: &str) -> Result<Vec<Token>, &'static str> {
    let mut characters = name.chars().peekable();
    let mut tokens = Vec::new();
    while let Some(character) = characters.next() {
        tokens.push(match character {
            '?' | '*' | '+' | '@' | '!' if characters.peek() == Some(&'(') => return Err("unsupported extended glob"),
            '\\' => Token::Literal(characters.next().ok_or("it ends with `\\`")?),
            '*' => Token::Star,
            '?' => Token::Class {
                is_negated: true,
                ranges: Vec::new(),
            },
            '[' => {
                let is_negated = characters.next_if_eq(&'!').is_some();
                let mut ranges = Vec::new();
                while characters.next_if_eq(&']').is_none() {
                    characters.next_if_eq(&'\\');
                    let first = characters.next().ok_or("unclosed `[`")?;
                    let is_range = characters.clone().nth(1) != Some(']') && characters.next_if_eq(&'-').is_some();
                    ranges.push((
                        first,
                        if is_range {
                            characters.next().ok_or("unclosed `[`")?
                        } else {
                            first
                        },
                    ));
                }
                Token::Class { is_negated, ranges }
            }
            character => Token::Literal(character),
        });
    }
    Ok(tokens)
}

/// Returns one pattern for each combination of alternatives.
fn expand(pattern: &str) -> Result<Vec<String>, &'static str> {
    let (mut pending, mut expanded) = (vec![pattern.to_owned()], Vec::new());
    'patterns: while let Some(text) = pending.pop() {
        if text.len() > MAX_PATTERN_LENGTH || pending.len() + expanded.len() >= MAX_ALTERNATIVES {
            return Err("it has more than 4096 bytes or 1024 alternatives");
        }
        let (mut depth, mut separators, mut bytes) = (0, Vec::new(), text.bytes().enumerate());
        while let Some((offset, byte)) = bytes.next() {
            match (byte, depth) {
                (b'\\', _) => drop(bytes.next()),
                (b'{', 0) => (depth, separators) = (1, vec![offset]),
                (b'{', _) => depth += 1,
                (b',', 1) => separators.push(offset),
                (b'}', 1) => {
                    separators.push(offset);
                    let (head, tail) = (&text[..separators[0]], &text[offset + 1..]);
                    pending.extend(
                        separators
                            .windows(2)
                            .map(|it| [head, &text[it[0] + 1..it[1]], tail].concat()),
                    );
                    continue 'patterns;
                }
                (b'}', 2..) => depth -= 1,
                _ => {}
            }
        }
        if depth > 0 {
            return Err("unclosed `{`");
        }
        expanded.push(text);
    }
    Ok(expanded)
}
