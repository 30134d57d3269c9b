//! Strings that are secret by their position in parentheses: arguments of functions, and rows of SQL's `INSERT`.

use crate::{
    Span,
    names::{NameKind, classify, is_secret_word},
    scan::{Text, Word, is_one_of, is_quote, is_word},
    values,
};

/// Maximum length of a list of arguments or of column names, in bytes.
const MAX_LIST: usize = 1024;

/// The state between two words.
#[derive(Default)]
pub(crate) struct Calls {
    /// The end of the last `INSERT` whose rows were read.
    rows_end: usize,
}

impl Calls {
    /// Adds the secrets in the parentheses after `word`.
    pub(crate) fn find(&mut self, text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) {
        if matches!(word.bytes, b"VALUES" | b"values") && word.start >= self.rows_end {
            self.rows_end = inserted_rows(text, word, found);
        } else if text.at(word.end) == b'(' {
            found.extend(password_argument(text, word));
        } else if word.bytes == b"auth" && text.has(word.end, "=(") {
            found.extend(
                list(text.until(word.end + MAX_LIST), word.end + 1)
                    .0
                    .into_iter()
                    .nth(1)
                    .flatten(),
            );
        }
    }
}

/// Returns the items of the list that opens at `open`, and its end. Items other than strings are `None`.
fn list(text: Text<'_>, open: usize) -> (Vec<Option<Span>>, usize) {
    let (mut items, mut at, mut depth) = (vec![None], open + 1, 0_usize);
    while at < text.0.len() {
        match text.at(at) {
            b'"' | b'\'' => {
                let string = values::quoted(text, at);
                let is_item = depth == 0 && text.before(at) != b'=' && !values::is_harmless(b"", text, string.start);
                at = string.end;
                if let Some(item @ None) = items.last_mut().filter(|_| is_item) {
                    *item = Some(string);
                }
            }
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' if depth > 0 => depth -= 1,
            b')' | b';' => break,
            b',' if depth == 0 => items.push(None),
            _ => {}
        }
        at += 1;
    }
    (items, at + 1)
}

fn password_argument(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    let name = word.bytes.rsplit(|b| *b == b'.').next()?;
    let is_setter = || {
        ["set", "with", "change"].iter().any(|verb| Text(name).has(0, verb))
            && classify(name.get(3..).unwrap_or_default()) == Some(NameKind::Password)
    };
    // `None` stands for the last argument.
    let index = match name {
        b"mysqli_connect" | b"mysql_connect" | b"mysqli" | b"PDO" | b"getConnection" | b"ldap_bind" => Some(2),
        b"auth" | b"login" | b"HTTPBasicAuth" | b"SetBasicAuth" | b"simple_bind_s" | b"NetworkCredential" => Some(1),
        b"crypt" | b"password_hash" => Some(0),
        _ if is_one_of(name, "password") || is_setter() => None,
        _ => return None,
    };
    let (mut items, _) = list(text.until(word.end + MAX_LIST), word.end);
    index
        .map_or(items.len().checked_sub(1), Some)
        .and_then(|index| items.get_mut(index)?.take())
}

/// Adds the strings of `(name, password) VALUES (…), (…)` that are in secret columns. Returns the end of the rows.
fn inserted_rows(text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) -> usize {
    let skip_space = |at| text.skip(at, |b| b.is_ascii_whitespace());
    let close = text.skip_back(word.start, |b| b.is_ascii_whitespace());
    if text.before(close) != b')' {
        return word.end;
    }
    let open = text.skip_back(close - 1, |b| is_word(b) || is_quote(b) || b" \t\r\n,`[]".contains(&b));
    let columns = text.get(&(open..close - 1)).split(|b| *b == b',');
    let is_secret: Vec<_> = columns.map(is_secret_word).collect();
    let mut at = skip_space(word.end);
    while is_secret.contains(&true) && text.at(at) == b'(' {
        let (items, end) = list(text, at);
        found.extend(
            items
                .into_iter()
                .zip(&is_secret)
                .filter_map(|(item, is_secret)| item.filter(|_| *is_secret)),
        );
        if text.at(end) != b',' {
            return end;
        }
        at = skip_space(end + 1);
    }
    at
}
