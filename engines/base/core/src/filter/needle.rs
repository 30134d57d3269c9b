//! Text matchers: literals, globs, regular expressions and fuzzy words.
//!
//! Smart case applies: a needle is case-insensitive unless it has an upper-case letter. Needles are compiled once and
//! bounded in size. Matching takes linear time (per letter, for a fuzzy needle).

use memchr::memmem::Finder;
use regex::{Regex, RegexBuilder};

use super::ast::{Glob, Rx, RxCase};

/// Size limit in bytes for a compiled regular expression.
const RX_LIMIT: usize = 1 << 20;
/// Size limit for a compiled word or glob. The filter's length limit already bounds these.
const WORD_LIMIT: usize = 32 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    Anywhere,
    Whole,
}

/// A compiled needle.
#[derive(Debug, Clone)]
pub(super) enum Needle {
    /// Any text at all.
    Everything,
    /// Found anywhere, exactly.
    Within(Box<Finder<'static>>),
    /// The whole text, exactly.
    Equal(Box<str>),
    /// Whatever else.
    Pattern(Regex),
    Fuzzy(Fuzzy),
}

/// Whether a needle's letters match either case.
pub(super) fn ignores_case<'a>(parts: impl IntoIterator<Item = &'a str>) -> bool {
    !parts.into_iter().any(|part| part.chars().any(char::is_uppercase))
}

impl Needle {
    /// Compiles a word, phrase or glob.
    pub(super) fn glob(glob: &Glob, extent: Extent) -> Result<Needle, String> {
        let any_case = ignores_case(glob.parts().iter().map(String::as_str));
        let exact = !any_case || !glob.parts().iter().any(|part| part.chars().any(char::is_alphabetic));
        if let (Some(text), true) = (glob.as_literal(), exact) {
            return Ok(match extent {
                Extent::Anywhere if text.is_empty() => Needle::Everything,
                Extent::Anywhere => Needle::Within(Box::new(Finder::new(text).into_owned())),
                Extent::Whole => Needle::Equal(text.into()),
            });
        }
        if glob.is_any() {
            return Ok(Needle::Everything);
        }
        let escaped: Vec<_> = glob.parts().iter().map(|part| regex::escape(part)).collect();
        let mut pattern = escaped.join(".*");
        if extent == Extent::Whole {
            pattern = format!(r"\A{pattern}\z");
        } else {
            // Leading and trailing wildcards are redundant in a substring match.
            pattern = pattern.trim_start_matches(".*").to_owned();
            if glob.parts().last().is_some_and(String::is_empty) {
                pattern.truncate(pattern.len().saturating_sub(2));
            }
        }
        build(&pattern, any_case, WORD_LIMIT).map(Needle::Pattern)
    }

    pub(super) fn regex(rx: &Rx) -> Result<Needle, String> {
        build(&rx.pattern, rx.case == RxCase::Insensitive, RX_LIMIT).map(Needle::Pattern)
    }

    pub(super) fn fuzzy(text: &str) -> Needle {
        let fuzzy = Fuzzy::new(text);
        if fuzzy.letters.is_empty() {
            Needle::Everything
        } else {
            Needle::Fuzzy(fuzzy)
        }
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        match self {
            Needle::Everything => true,
            Needle::Within(finder) => finder.find(text.as_bytes()).is_some(),
            Needle::Equal(whole) => **whole == *text,
            Needle::Pattern(regex) => regex.is_match(text),
            Needle::Fuzzy(fuzzy) => fuzzy.matches(text),
        }
    }
}

fn build(pattern: &str, any_case: bool, limit: usize) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(pattern);
    builder
        .case_insensitive(any_case)
        .size_limit(limit)
        .dfa_size_limit(limit)
        .nest_limit(100);
    // Globs need `.` to cross lines; in a typed expression it is the usual `.`.
    if limit == WORD_LIMIT {
        builder.dot_matches_new_line(true);
    }
    builder.build().map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "regular expression is too large".to_owned(),
        error => {
            // The last line is the message. The lines above only point at the position.
            let text = error.to_string();
            text.lines()
                .last()
                .unwrap_or("")
                .trim_start_matches("error: ")
                .to_owned()
        }
    })
}

/// Matches letters in order, within a window of three times their count.
#[derive(Debug, Clone)]
pub(super) struct Fuzzy {
    letters: Box<[char]>,
    any_case: bool,
}

/// Window size of a fuzzy match, in characters per letter.
const FUZZY_WINDOW: usize = 3;

impl Fuzzy {
    fn new(text: &str) -> Fuzzy {
        let any_case = ignores_case([text]);
        Fuzzy {
            letters: text
                .chars()
                .filter(|c| !c.is_whitespace())
                .map(|c| fold(c, any_case))
                .collect(),
            any_case,
        }
    }

    fn matches(&self, text: &str) -> bool {
        let window = self.letters.len() * FUZZY_WINDOW;
        let Some(first) = self.letters.first() else { return true };
        text.char_indices().any(|(at, c)| {
            // Greedy matching gives the shortest match from this first letter.
            fold(c, self.any_case) == *first && {
                let mut wanted = self.letters.iter().peekable();
                for c in text[at..].chars().take(window) {
                    wanted.next_if(|letter| **letter == fold(c, self.any_case));
                    if wanted.peek().is_none() {
                        return true;
                    }
                }
                false
            }
        })
    }
}

fn fold(c: char, any_case: bool) -> char {
    match any_case {
        true if c.is_ascii() => c.to_ascii_lowercase(),
        true => c.to_lowercase().next().unwrap_or(c),
        false => c,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(pattern: &[&str], extent: Extent, text: &str) -> bool {
        let glob = Glob::pieces(pattern.iter().map(|p| (*p).to_owned()));
        Needle::glob(&glob, extent).unwrap().matches(text)
    }

    #[test]
    fn globs_match_wholes_and_parts() {
        use Extent::{Anywhere, Whole};
        assert!(found(&["/api/", ""], Whole, "/api/users\n2"));
        assert!(!found(&["/api/", ""], Whole, "/v1/api/users"));
        assert!(found(&["a", "c"], Anywhere, "xxAbbCxx"));
        assert!(!found(&["a", "c"], Whole, "xxabbcxx"));
        assert!(found(&["", ""], Anywhere, ""));
        assert!(found(&["", "x.y", ""], Anywhere, "ax.yb"));
        assert!(!found(&["", "x.y", ""], Anywhere, "axzyb"));
        assert!(found(&["", r"a\"], Anywhere, r"xa\"));
        assert!(found(&[r"a\", ""], Anywhere, r"xa\y"));
    }

    #[test]
    fn case_is_smart() {
        use Extent::Whole;
        assert!(found(&["get"], Whole, "GET"));
        assert!(!found(&["Get"], Whole, "GET"));
        assert!(found(&["straße"], Whole, "STRAßE"));
        assert!(found(&["42"], Whole, "42"));
    }

    #[test]
    fn fuzzy_letters_come_in_order_and_close() {
        let found = |needle: &str, text: &str| Needle::fuzzy(needle).matches(text);
        assert!(found("cnfg", "the Config file"));
        assert!(!found("cnfg", "can nobody find good names"));
        assert!(found("aab", "xaaab"));
        assert!(!found("ba", "ab"));
        assert!(found("", "x"));
        assert!(!found("C", "c"));
    }

    #[test]
    fn a_huge_expression_is_refused() {
        let rx = |pattern: &str| {
            Needle::regex(&Rx {
                pattern: pattern.to_owned(),
                case: RxCase::Sensitive,
            })
        };
        assert!(rx(r"\w{1000}{1000}").is_err());
        assert!(rx("(").unwrap_err().contains("unclosed"));
        assert!(rx(&"(".repeat(4000)).is_err());
        assert!(rx("a.b").unwrap().matches("xa-b"));
    }
}
