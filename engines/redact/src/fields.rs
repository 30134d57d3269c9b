//! Values that follow the name of a secret, in the syntaxes of shells, configuration files, JSON, XML and tables.

use crate::{
    Span,
    names::{NameKind, classify},
    scan::{Text, Word, is_base64, is_blank, is_newline, is_one_of, is_quote, is_word, looks_generated},
    values,
};

/// Maximum distance in bytes from `name: PASSWORD` to its `value:`, and from an XML name to the end of its tag.
const MAX_DISTANCE: usize = 200;

/// The state between two words.
#[derive(Default)]
pub(crate) struct Fields {
    /// Up to this offset, a field called `value` belongs to a secret name.
    pair_until: usize,
    /// The end of the last array, object or block whose values were added.
    container_end: usize,
}

/// Returns the offset after `=`, `:`, `=>` or `:=` at `at`.
fn after_separator(text: Text<'_>, at: usize) -> Option<usize> {
    match (text.at(at), text.at(at + 1)) {
        // LDIF has `userPassword:: BASE64`. Without the blank it is a path in source code.
        (b':', b':') => (text.at(at + 2) == b' ').then_some(at + 2),
        (b'=', b'=') if text.at(at + 2) <= b' ' || text.before(at) == b' ' => None,
        (b'=', b'>') | (b':', b'=') => Some(at + 2),
        (b'=' | b':', _) => Some(at + 1),
        _ => None,
    }
}

/// Returns whether a value could be a word of a sentence.
fn is_prose(value: &[u8]) -> bool {
    let inner = value.get(1..).unwrap_or_default();
    inner
        .iter()
        .all(|b| b.is_ascii_lowercase() || b".,:;-_/()'`?".contains(b))
}

impl Fields {
    /// Returns the value that `word` names. Values with several parts are added to `found` instead.
    pub(crate) fn find(&mut self, text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) -> Option<Span> {
        let kind = if word.start < self.pair_until && is_one_of(word.bytes, "value content ParameterValue") {
            self.pair_until = 0;
            NameKind::Password
        } else {
            if word.start < self.pair_until && is_one_of(word.bytes, "name key") && text.before(word.start) != b'/' {
                self.pair_until = 0;
            }
            classify(word.bytes).or_else(|| spaced_name(word))?
        };
        let name_end = text.until(word.end + 3).skip(word.end, |b| is_quote(b) || b == b']');
        let mut next = text.skip(name_end, is_blank);
        if next > name_end && text.at(next) == b'[' {
            // A prompt with a default: `Secret Access Key [None]: `.
            next = text.until(next + MAX_DISTANCE).skip(next, |b| b > b' ' && b != b']') + 1;
        }
        if let Some(after) = after_separator(text, next) {
            return self.assignment(text, word, kind, next..after, found);
        }
        if kind == NameKind::Ambiguous {
            return None;
        }
        if is_value_of_name(text, word) {
            self.pair_until = word.end + MAX_DISTANCE;
            return multipart_value(text, word, name_end);
        }
        let value = element_text(text, word).or_else(|| juxtaposed(text, word, kind, name_end))?;
        (!values::is_harmless(word.bytes, text, value.start)).then_some(value)
    }

    fn assignment(
        &mut self,
        text: Text<'_>,
        word: &Word<'_>,
        kind: NameKind,
        separator: Span,
        found: &mut Vec<Span>,
    ) -> Option<Span> {
        let is_colon = text.at(separator.start) == b':';
        let is_json = is_colon && text.at(word.end) == b'"';
        let mut at = text.skip(separator.end, |b| is_blank(b) || is_json && is_newline(b));
        let is_spaced = at > separator.end;
        // Python's b'…' and the shell's $'…'.
        if b"bur$".contains(&text.at(at)) && is_quote(text.at(at + 1)) && is_word(text.at(at + 2)) {
            at += 1;
        }
        let first = text.at(at);
        let start = at + usize::from(is_quote(first));
        if kind == NameKind::Ambiguous {
            return ambiguous_value(text, word, start);
        }
        // An empty variable followed by a command, or a prompt in quotes: `read -p "Password: " x`.
        let is_empty = is_spaced && text.get(&(word.end..separator.end)) == b"=" && !word.previous.is_empty()
            || is_quote(first)
                && separator.start == word.end
                && (text.at(start) <= b' ' || b",)}".contains(&text.at(start)));
        if is_empty
            || is_spaced && !is_colon && is_expression(text, at)
            || values::is_harmless(word.bytes, text, start)
            || is_colon && is_message(text, word, at)
        {
            return None;
        }
        if is_quote(first) {
            return Some(values::quoted(text, at));
        }
        let is_block = matches!(first, b'|' | b'>') && is_newline(text.at(text.skip(at + 1, |b| b"+- ".contains(&b))));
        let is_container = matches!(first, b'[' | b'{') && b"\"'[]{} \r\n".contains(&text.at(at + 1));
        if is_block || is_container {
            if at >= self.container_end && is_block {
                for line in values::indented_lines(text, word.start) {
                    self.container_end = line.end;
                    found.push(line);
                }
            } else if at >= self.container_end {
                self.container_end = values::container(text, at, found);
            }
            return None;
        }
        let has_scheme = text.has(at, "bearer ") || text.has(at, "basic ");
        let starts_line = word.previous.is_empty() && !matches!(text.before(word.start), b'?' | b'&');
        Some(match kind {
            _ if is_json => values::bare(text, at),
            _ if has_scheme => values::header(text, at),
            NameKind::Header if is_colon || starts_line => values::header(text, at),
            NameKind::Password if is_spaced && starts_line => values::phrase(text, at),
            _ if is_spaced && is_colon && text.has(word.start, "x-") => values::header(text, at),
            // A line of `env`, where no punctuation is special.
            _ if text.before(word.start) == b'\n' && !word.bytes.iter().any(u8::is_ascii_lowercase) => {
                at..text.skip(values::bare(text, at).end, |b| b > b' ')
            }
            _ => values::bare(text, at),
        })
    }
}

/// Recognises `Unseal Key 1:`.
fn spaced_name(word: &Word<'_>) -> Option<NameKind> {
    (word.previous == b"Key" && word.bytes.iter().all(u8::is_ascii_digit)).then_some(NameKind::Ambiguous)
}

/// Returns whether `name:` introduces a program's message, a test result or a file's line, not a value.
fn is_message(text: Text<'_>, word: &Word<'_>, value: usize) -> bool {
    if text.at(word.end) != b':' {
        return false;
    }
    let first = value..text.skip(value, is_word);
    let is_sentence = || text.at(first.end) == b' ' && is_prose(text.get(&first));
    match word.bytes {
        b"PASS" => true,
        b"passwd" => word.previous == b"etc" || is_sentence() || is_one_of(text.get(&first), "files compat"),
        b"auth" | b"credentials" | b"pwd" => is_prose(text.get(&first)) && !is_quote(text.at(value)),
        // dpkg: `python3-jwt:amd64`.
        _ if is_one_of(text.get(&first), "all any amd64 arm64 i386") => true,
        b"cookie" => is_sentence(),
        _ => is_sentence() && is_one_of(text.get(&first), "permission invalid cannot failed unable not command"),
    }
}

/// Returns whether a value is source code: `self.token` or `os.getenv(`.
fn is_expression(text: Text<'_>, at: usize) -> bool {
    let end = text.skip(at, |b| b.is_ascii_lowercase() || b"._".contains(&b));
    text.has(at, "self.") || b"([".contains(&text.at(end)) && !text.get(&(at..end)).iter().all(u8::is_ascii_lowercase)
}

fn ambiguous_value(text: Text<'_>, word: &Word<'_>, start: usize) -> Option<Span> {
    if word.bytes.eq_ignore_ascii_case(b"key") && is_one_of(word.previous, "api secret access private license") {
        return Some(values::bare(text, start)).filter(|_| !values::is_harmless(word.bytes, text, start));
    }
    let end = text.skip(start, |b| is_word(b) || b"+/%".contains(&b));
    let value = text.get(&(start..end));
    let in_query = matches!(text.before(word.start), b'?' | b'&');
    let is_secret = looks_generated(value) && !word.previous.eq_ignore_ascii_case(b"public")
        || in_query && (word.bytes == b"sig" || value.len() >= 20 && is_one_of(word.bytes, "key code signature"));
    is_secret.then(|| start..text.skip(end, is_base64))
}

/// Returns whether the word is the value in `name: DB_PASSWORD`, `key="db/password"` or `<name>password</name>`.
fn is_value_of_name(text: Text<'_>, word: &Word<'_>) -> bool {
    let near = Text(text.get(&(word.start.saturating_sub(MAX_DISTANCE)..word.start)));
    let path = near.skip_back(near.0.len(), |b| is_word(b) || b == b'/');
    let end = near.skip_back(path, |b| b" \"':=>".contains(&b));
    near.get(&(end..path)).iter().any(|b| b":=>".contains(b))
        && is_one_of(
            near.get(&(near.skip_back(end, is_word)..end)),
            "name key type ParameterKey",
        )
}

/// Returns the line after `name="password"` and an empty line.
fn multipart_value(text: Text<'_>, word: &Word<'_>, name_end: usize) -> Option<Span> {
    let gap = ["\r\n\r\n", "\n\n"].into_iter().find(|gap| text.has(name_end, gap))?;
    text.get(&(0..word.start))
        .ends_with(b"; name=\"")
        .then(|| text.lines(name_end + gap.len()).next())?
}

/// Returns the text of `<password>…</password>`.
fn element_text(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    let has_namespace = text.before(word.start) == b':';
    let tag = if has_namespace {
        text.skip_back(word.start - 1, is_word)
    } else {
        word.start
    };
    if text.before(tag) != b'<' {
        return None;
    }
    let start = text
        .until(word.end + MAX_DISTANCE)
        .skip(word.end, |b| b != b'>' && b != b'<')
        + 1;
    if text.before(start) != b'>' {
        return None;
    }
    if text.has(start, "<![CDATA[") {
        let start = start + "<![CDATA[".len();
        return (start..)
            .find(|at| is_newline(text.at(*at)) || text.has(*at, "]]>"))
            .map(|end| start..end);
    }
    let end = text.skip(start, |b| b != b'<');
    let is_closed = text.has(end, "</") && text.rest(end + 2).starts_with(text.get(&(tag..word.end)));
    let is_cut = end == text.0.len() && is_word(text.at(start));
    (is_closed || is_cut).then(|| text.trim(&(start..end)))
}

/// Returns a value that only blanks or a comma separate from its name.
fn juxtaposed(text: Text<'_>, word: &Word<'_>, kind: NameKind, name_end: usize) -> Option<Span> {
    if name_end > word.end {
        // define('DB_PASSWORD', 'value')
        let at = text.skip(name_end + 1, is_blank);
        let is_call = text.at(word.start.wrapping_sub(2)) == b'('
            && is_word(text.at(word.start.wrapping_sub(3)))
            && text.at(name_end) == b',';
        return (is_call && is_quote(text.at(at))).then(|| values::quoted(text, at));
    }
    let mut at = text.skip(name_end, is_blank);
    if at == name_end
        || text.before(word.start) == b'$'
        || word.bytes.starts_with(b"-")
        || word.bytes.ends_with(b".")
        || is_one_of(word.bytes, "passwd pass pwd sshpass")
    {
        return None;
    }
    let is_column = at > name_end + 1 || text.at(name_end) == b'\t';
    let is_password = kind == NameKind::Password;
    if is_quote(text.at(at)) {
        let is_setting = is_password || word.previous.is_empty() || word.bytes.contains(&b'_');
        return (is_setting && text.at(at + 1) > b' ').then(|| values::quoted(text, at));
    }
    let connective = ["is generated for root@localhost: ", "is: ", "is ", "0 ", "7 "]
        .iter()
        .find(|c| text.has(at, c));
    at += connective.filter(|_| is_password).map_or(0, |c| c.len());
    let value = values::bare(text, at);
    let bytes = text.get(&value);
    let after = text.skip(value.end, |b| is_blank(b) || b == b';');
    let is_last = is_newline(text.at(after)) || text.has(after, "│");
    let is_compound = word.bytes.contains(&b'_') || text.before(word.start) == b'/';
    let has_letters_and_digits =
        bytes.len() >= 6 && bytes.iter().any(u8::is_ascii_digit) && bytes.iter().any(u8::is_ascii_alphabetic);
    let is_secret = is_one_of(word.bytes, "requirepass masterauth rootpw bindpw auth_pass wpa-psk")
        || is_compound && is_one_of(word.previous, "set setenv ENV -x -gx -Ux")
        || is_password && has_letters_and_digits && !bytes.iter().any(|b| b"=(/".contains(b))
        || is_last && word.bytes == b"AUTH" && has_letters_and_digits
        || is_last
            && word.previous.is_empty()
            && (has_letters_and_digits || is_password && (is_column || !is_prose(bytes)))
        || looks_generated(bytes) && bytes.iter().all(|b| is_base64(*b) || is_word(*b));
    is_secret.then_some(value)
}
