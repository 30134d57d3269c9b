//! Splits a filter where the shared language does, so that each of Docker's terms can be replaced.

use qd_core::filter::DIRECTIVES;

/// A term, a keyword, a parenthesis or the `-` of a negation.
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    /// The number of enclosing parentheses.
    pub(super) depth: usize,
    /// Whether a negation applies to it or to an enclosing group.
    pub(super) is_negated: bool,
}

const KEYWORDS: [&str; 3] = ["AND", "OR", "NOT"];

impl Token<'_> {
    pub(super) fn is_directive(&self) -> bool {
        let name = self.text.split_once(':').map(|(name, _)| name);
        self.depth == 0 && !self.is_negated && name.is_some_and(|name| DIRECTIVES.contains(&name))
    }
}

/// Returns whether text could be the next word of a label's value as well as a word to search for.
pub(super) fn is_bare_word(text: &str) -> bool {
    let is_negation = text.len() > 1 && text.starts_with('-');
    !(KEYWORDS.contains(&text) || is_negation || text.contains([':', '=', '<', '>', '"']))
}

fn is_boundary(rest: &str) -> bool {
    rest.chars()
        .next()
        .is_none_or(|c| c.is_whitespace() || "()".contains(c))
}

/// Returns the length of the quoted text or the regular expression at the start of `text`.
fn literal_len(text: &str, delimiter: char) -> Option<usize> {
    let mut is_escaped = false;
    let inner = text[1..].find(|c| {
        let is_end = c == delimiter && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })?;
    if delimiter == '"' {
        return Some(inner + 2);
    }
    let end = inner + 2 + usize::from(text[inner + 2..].starts_with('i'));
    (inner > 0 && is_boundary(&text[end..])).then_some(end)
}

fn term_len(text: &str) -> Result<usize, &'static str> {
    let is_label = text.starts_with("label=") || text.starts_with("label!=");
    let (mut at, mut open) = (0, 0);
    while let Some(c) = text[at..].chars().next() {
        let starts_value = at == 0 || text[..at].ends_with([':', '=', '<', '>', '~']);
        match c {
            '"' if starts_value || text[..at].ends_with("..") => {
                at += literal_len(&text[at..], c).ok_or("unclosed quote")?;
                if text[at..].starts_with("..") {
                    continue;
                }
                break;
            }
            '/' if starts_value && !is_label => {
                if let Some(length) = literal_len(&text[at..], c) {
                    return Ok(at + length);
                }
            }
            '\\' => {
                at += text[at + 1..]
                    .chars()
                    .next()
                    .ok_or("a backslash needs a character after it")?
                    .len_utf8()
            }
            '(' => open += 1,
            ')' if open > 0 => open -= 1,
            _ if c == ')' || c.is_whitespace() => break,
            _ => {}
        }
        at += c.len_utf8();
    }
    Ok(at)
}

/// Splits a filter. Fails if it is incomplete, since it would then change the meaning of the next one.
pub(super) fn split(filter: &str) -> Result<Vec<Token<'_>>, &'static str> {
    let (mut rest, mut tokens, mut groups) = (filter.trim(), Vec::<Token<'_>>::new(), Vec::new());
    while !rest.is_empty() {
        let is_operand = |next: &str| next.starts_with(|c: char| !c.is_whitespace() && !"-)".contains(c));
        let is_sign = rest.starts_with(['(', ')']) || rest.strip_prefix('-').is_some_and(is_operand);
        let length = match KEYWORDS
            .iter()
            .find(|word| rest.strip_prefix(**word).is_some_and(is_boundary))
        {
            Some(word) => word.len(),
            None if is_sign => 1,
            None => term_len(rest)?,
        };
        let (text, depth) = (&rest[..length], groups.len());
        let is_negated =
            groups.last() == Some(&true) || tokens.last().is_some_and(|last| matches!(last.text, "-" | "NOT"));
        match text {
            "-" if !is_sign => return Err("`-` needs a term right after it; quote it to search for it"),
            "(" => groups.push(is_negated),
            ")" => _ = groups.pop().ok_or("unmatched `)`")?,
            _ => {}
        }
        tokens.push(Token {
            text,
            depth,
            is_negated,
        });
        rest = rest[length..].trim_start();
    }
    if !groups.is_empty() {
        Err("unclosed `(`")
    } else if tokens.last().is_some_and(|last| KEYWORDS.contains(&last.text)) {
        Err("AND, OR and NOT need a term on their right")
    } else {
        Ok(tokens)
    }
}
