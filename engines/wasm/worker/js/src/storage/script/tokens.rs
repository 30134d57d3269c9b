//! Splits SQL into tokens, as far as is needed to find statements, clauses and parameters.

/// A word, a quoted text, a parameter or one byte of punctuation.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    /// The byte offset in the SQL.
    pub(super) start: usize,
}

impl Token<'_> {
    pub(super) fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Returns whether the token is in a space-separated list, ignoring case.
    pub(super) fn is(&self, words: &str) -> bool {
        words.split(' ').any(|word| word.eq_ignore_ascii_case(self.text))
    }
}

/// Returns `sql` from its first token.
pub(crate) fn skip_comments(mut sql: &str) -> &str {
    loop {
        sql = sql.trim_start_matches(|c: char| c.is_ascii_whitespace() || c == '\u{feff}');
        let terminator = match sql.get(..2) {
            Some("--") => "\n",
            Some("/*") => "*/",
            _ => return sql,
        };
        sql = sql[2..].split_once(terminator).map_or("", |(_, rest)| rest);
    }
}

pub(super) fn tokenize(sql: &str) -> impl Iterator<Item = Token<'_>> {
    let mut rest = sql;
    std::iter::from_fn(move || {
        rest = skip_comments(rest);
        let start = sql.len() - rest.len();
        let (text, after) = rest.split_at(token_len(rest)?);
        rest = after;
        Some(Token { text, start })
    })
}

fn token_len(sql: &str) -> Option<usize> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_$".contains(byte);
    let after = |from: usize, close: char| sql[from..].find(close).map_or(sql.len(), |at| from + at + 1);
    Some(match sql.bytes().next()? {
        quote @ (b'\'' | b'"' | b'`') => {
            let mut end = 0;
            while sql.as_bytes().get(end) == Some(&quote) {
                end = after(end + 1, quote.into());
            }
            end
        }
        b'[' => after(1, ']'),
        b'?' => 1 + sql.bytes().skip(1).take_while(u8::is_ascii_digit).count(),
        first if is_word(&first) || b":@".contains(&first) => 1 + sql.bytes().skip(1).take_while(is_word).count(),
        _ => 1,
    })
}
