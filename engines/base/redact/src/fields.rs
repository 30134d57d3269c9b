//! Values that follow the name of a secret, in the syntaxes of shells, configuration files, JSON, XML and tables.

use crate::{
    MARKER, Span,
    names::{NameKind, classify},
    prose::{is_common_word, is_message, is_parser_token, is_prose},
    queries,
    scan::{
        Text, Word, is_base64, is_blank, is_newline, is_one_of, is_quote, is_word, looks_generated,
        looks_like_password, looks_random,
    },
    values,
};

/// Maximum distance in bytes from `name: PASSWORD` to its `value:`, and from an XML name to the end of its tag.
const MAX_DISTANCE: usize = 200;
/// Minimum length of a session's ID, in bytes.
const MIN_SESSION_ID: usize = 16;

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
        (b'=', b'>') | (b':' | b'?', b'=') => Some(at + 2),
        (b'=' | b':', _) => Some(at + 1),
        _ => None,
    }
}

impl Fields {
    /// Returns the value that `word` names. Values with several parts are added to `found` instead.
    pub(crate) fn find(&mut self, text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) -> Option<Span> {
        if let Some(value) = queries::credential(text, word).or_else(|| session_id(text, word)) {
            return Some(value);
        }
        let kind = if word.start < self.pair_until
            && is_one_of(
                word.bytes,
                "value content default ParameterValue param-value env-entry-value",
            ) {
            self.pair_until = 0;
            NameKind::Password
        } else {
            if word.start < self.pair_until
                && is_one_of(word.bytes, "name key variable")
                && text.before(word.start) != b'/'
            {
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
        if !kind.is_certain() {
            let value = element_text(text, word).filter(|_| kind == NameKind::Weak);
            return value.filter(|value| looks_like_password(text.get(value)));
        }
        if is_value_of_name(text, word) {
            self.pair_until = word.end + MAX_DISTANCE;
            found.extend(earlier_attribute(text, word));
            return multipart_value(text, word, name_end).or_else(|| named_element_text(text, name_end));
        }
        // Terraform's variables, and Windows's <AdministratorPassword><Value>.
        let child = text.skip(word.end + 1, |b| b.is_ascii_whitespace());
        if word.previous == b"variable" && text.has(name_end, " {")
            || text.at(word.end) == b'>' && text.has(child, "<value>")
        {
            self.pair_until = word.end + MAX_DISTANCE;
            return None;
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
        at = after_string_prefix(text, at);
        let first = text.at(at);
        let start = at + usize::from(is_quote(first));
        if kind == NameKind::Ambiguous {
            return ambiguous_value(text, word, start);
        }
        if is_colon && is_newline(first) && word.previous.is_empty() {
            let is_password = kind == NameKind::Password || word.bytes.ends_with(b"passwords");
            // A prompt starts with a capital, and is followed by unrelated output.
            if is_password && word.bytes.iter().take(1).all(u8::is_ascii_lowercase) {
                found.extend(values::indented_lines(text, word.start).map_while(|line| scalar(text, &line)));
            }
            return None;
        }
        if kind == NameKind::Weak {
            let value = values::word(text.until(at + MAX_DISTANCE), at);
            // SNMP's community is a word. BGP's is a pair of numbers.
            let is_community =
                word.bytes == b"community" && word.previous.is_empty() && text.at(start).is_ascii_alphabetic();
            let is_secret = is_community || looks_like_password(text.get(&value));
            return (is_secret && !values::is_harmless(word.bytes, text, start)).then(|| values::word(text, at));
        }
        // An empty variable followed by a command, or a prompt in quotes: `read -p "Password: " x`.
        let is_empty = is_spaced && text.get(&(word.end..separator.end)) == b"=" && !word.previous.is_empty()
            || is_quote(first)
                && separator.start == word.end
                && (text.at(start) <= b' ' || b",)}".contains(&text.at(start)));
        if is_empty
            || is_spaced && !is_colon && is_expression(text, at)
            || values::is_harmless(word.bytes, text, start)
            || is_colon && is_message(text, word, kind, at)
            || word.bytes == b"auth" && first == b'('
        {
            return None;
        }
        if is_quote(first) {
            let value = values::quoted(text, at);
            // A change in Terraform's plan.
            if text.has(value.end, "\" -> \"") {
                found.push(values::quoted(text, value.end + 5));
            }
            return Some(value);
        }
        if let Some(lines) = values::here_document(text, at) {
            found.extend(lines);
            return None;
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
            NameKind::Password if starts_line && (is_spaced || word.bytes.ends_with(b"passphrase")) => {
                values::phrase(text, at)
            }
            _ if is_spaced && is_colon && text.has(word.start, "x-") => values::header(text, at),
            // A line of `env`, where no punctuation is special.
            _ if text.before(word.start) == b'\n' && !word.bytes.iter().any(u8::is_ascii_lowercase) => {
                at..text.skip(values::bare(text, at).end, |b| b > b' ')
            }
            _ => values::bare(text, at),
        })
    }
}

/// Skips the prefix of Python's `b'…'`, the shell's `$'…'` and SQL's `N'…'` and `E'…'`.
fn after_string_prefix(text: Text<'_>, at: usize) -> usize {
    at + usize::from(
        b"bur$NE".contains(&text.at(at))
            && is_quote(text.at(at + 1))
            && (is_word(text.at(at + 2)) || text.has(at + 2, MARKER)),
    )
}

/// Returns the value of a YAML line that has one word or string, alone or as an item of a list.
fn scalar(text: Text<'_>, line: &Span) -> Option<Span> {
    let at = line.start + if text.has(line.start, "- ") { 2 } else { 0 };
    let value = values::word(text, at);
    let is_whole = value.end + usize::from(is_quote(text.at(at))) == line.end && text.before(line.end) != b':';
    (is_whole && !values::is_harmless(b"", text, value.start)).then_some(value)
}

/// Returns the ID in the key of a stored session, such as `session:ID`. It is the cookie that logs its holder in.
fn session_id(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    if text.at(word.end) != b':' {
        return None;
    }
    let name = word.bytes.rsplit(|b| !b.is_ascii_alphabetic()).next()?;
    if !is_one_of(name, "sess session sessions") {
        return None;
    }
    let id = word.end + 1..text.skip(word.end + 1, is_word);
    (id.len() >= MIN_SESSION_ID && text.get(&id).iter().any(u8::is_ascii_digit)).then_some(id)
}

/// Recognises `Unseal Key 1:`.
fn spaced_name(word: &Word<'_>) -> Option<NameKind> {
    (word.previous == b"Key" && word.bytes.iter().all(u8::is_ascii_digit)).then_some(NameKind::Ambiguous)
}

/// Returns whether a value is source code: `self.token` or `os.getenv(`.
fn is_expression(text: Text<'_>, at: usize) -> bool {
    let end = text.skip(at, |b| b.is_ascii_lowercase() || b"._".contains(&b));
    text.has(at, "self.")
        || end > at && text.has(end, "()")
        || text.get(&(at..end)).ends_with(b"env") && text.at(end) == b'('
        || b"([".contains(&text.at(end)) && !text.get(&(at..end)).iter().all(u8::is_ascii_lowercase)
}

fn ambiguous_value(text: Text<'_>, word: &Word<'_>, start: usize) -> Option<Span> {
    if word.bytes.eq_ignore_ascii_case(b"key") && is_one_of(word.previous, "api secret access private license") {
        let is_harmless =
            values::is_harmless(word.bytes, text, start) || is_message(text, word, NameKind::Token, start);
        return (!is_harmless).then(|| values::bare(text, start));
    }
    let end = text.skip(start, |b| is_word(b) || b"+/%".contains(&b));
    let value = text.get(&(start..end));
    let is_secret = looks_generated(value) && !word.previous.eq_ignore_ascii_case(b"public");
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
            "name key type ParameterKey param-name env-entry-name",
        )
}

/// Returns the value in `value="…" name="password"`.
fn earlier_attribute(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    let from = word.start.saturating_sub(MAX_DISTANCE);
    let near = text.get(&(from..word.start));
    let tag = memchr::memrchr(b'<', near)?;
    let attribute = tag + memchr::memmem::find(&near[tag..], b" value=\"")?;
    let value = values::quoted(text, from + attribute + " value=".len());
    (!near[tag..].contains(&b'>') && !values::is_harmless(b"", text, value.start)).then_some(value)
}

/// Returns the text of `<entry key="password">…</entry>`, or of the string after a property list's key.
fn named_element_text(text: Text<'_>, name_end: usize) -> Option<Span> {
    let start = if text.has(name_end, "</key>") {
        let tag = text.skip(name_end + "</key>".len(), |b| b.is_ascii_whitespace());
        text.has(tag, "<string>").then_some(tag + "<string>".len())?
    } else {
        (is_quote(text.before(name_end)) && text.at(name_end) == b'>').then_some(name_end + 1)?
    };
    let end = text
        .until(start + MAX_DISTANCE)
        .skip(start, |b| b != b'<' && !is_newline(b));
    (text.has(end, "</") && !values::is_harmless(b"", text.until(end), start)).then(|| text.trim(&(start..end)))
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

/// Returns the string that follows its name in a call, a tuple or a reply of Redis.
fn listed_value(text: Text<'_>, word: &Word<'_>, name_end: usize) -> Option<Span> {
    let skip_space = |at| text.skip(at, |b| b.is_ascii_whitespace());
    let is_quoted = name_end > word.end;
    let comma = text.skip(name_end, is_blank);
    let at = if text.at(comma) == b',' {
        let open = text.skip_back(word.start.saturating_sub(usize::from(is_quoted)), |b| {
            b.is_ascii_whitespace()
        });
        let at = skip_space(comma + 1);
        match text.before(open) {
            // define( 'DB_PASSWORD', 'value' )
            b'(' if is_quoted
                && (is_word(text.before(open - 1)) && word.bytes != b"auth" || word.previous == b"define") =>
            {
                at
            }
            // Erlang: {default_pass, <<"value">>}
            b'{' if !is_quoted => text.skip(at, |b| b == b'<'),
            _ => return None,
        }
    } else if is_one_of(word.bytes, "requirepass masterauth auth") && text.at(word.end) == b'"' {
        let at = skip_space(name_end);
        let number = text.skip(at, |b| b.is_ascii_digit());
        let is_reply = text.has(number, ") ") && word.bytes.len() > "auth".len();
        if is_reply {
            number + 2
        } else {
            Some(at).filter(|at| *at == name_end + 1)?
        }
    } else {
        return None;
    };
    is_quote(text.at(at)).then(|| values::quoted(text, at))
}

/// Returns a value that only blanks or a comma separate from its name.
fn juxtaposed(text: Text<'_>, word: &Word<'_>, kind: NameKind, name_end: usize) -> Option<Span> {
    // SQL needs no blank before a literal. In lower case, it is rather the apostrophe of a sentence.
    let follows_blank = text.before(word.start).is_ascii_whitespace();
    if word.bytes == b"PASSWORD" && follows_blank && text.at(word.end) == b'\'' {
        let literal = values::quoted(text, word.end);
        if text.at(literal.start).is_ascii_alphanumeric() && text.at(literal.end) == b'\'' {
            return Some(literal);
        }
    }
    if name_end > word.end || text.at(name_end) == b',' {
        return listed_value(text, word, name_end);
    }
    // HAProxy escapes the blank.
    if word.bytes == b"AUTH" && text.has(name_end, "\\ ") {
        return Some(name_end + 2..text.skip(name_end + 2, |b| b > b' ' && b != b'\\'));
    }
    let mut at = text.skip(name_end, is_blank);
    if at == name_end || text.before(word.start) == b'$' || word.bytes.starts_with(b"-") || word.bytes.ends_with(b".") {
        return None;
    }
    if is_one_of(word.bytes, "passwd pass pwd sshpass") {
        return Some(values::word(text, at)).filter(|value| looks_random(text.get(value)));
    }
    let is_password = kind == NameKind::Password;
    if is_password && !is_quote(text.at(at)) {
        let literal = values::sql_literal(text, at).filter(|literal| text.at(literal.start) > b' ');
        if literal.is_some() {
            return literal;
        }
    }
    at = after_string_prefix(text, at);
    let is_column = at > name_end + 1 || text.at(name_end) == b'\t';
    if is_quote(text.at(at)) {
        let is_setting = is_password
            || word.previous.is_empty()
            || word.bytes.contains(&b'_')
            || word.previous.starts_with(b"hmac-");
        let is_secret = is_setting && text.at(at + 1) > b' ' && !is_parser_token(text, word, at);
        return is_secret.then(|| values::quoted(text, at));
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
    // No sentence starts with `AuthLDAPBindPassword` or `db.password`.
    let is_directive = word.previous.is_empty()
        && word
            .bytes
            .iter()
            .skip(1)
            .any(|b| b"_-.".contains(b) || b.is_ascii_uppercase())
        && word.bytes.iter().any(u8::is_ascii_lowercase)
        && (is_password || text.at(value.end) == b';')
        && bytes.len() >= 4
        && !bytes.ends_with(b".txt")
        && !bytes.iter().any(|b| b"=($<{".contains(b));
    let is_secret = (is_one_of(word.bytes, "bindpw auth_pass wpa-psk") || is_last && is_directive)
        && !is_common_word(bytes)
        || looks_random(bytes) && !bytes.iter().any(|b| b"-_".contains(b))
        || is_compound && is_one_of(word.previous, "set setenv ENV -x -gx -Ux")
        || is_password && has_letters_and_digits && !bytes.iter().any(|b| b"=(/".contains(b))
        || is_last && word.bytes == b"AUTH" && has_letters_and_digits
        || is_last
            && word.previous.is_empty()
            && (has_letters_and_digits || is_password && (is_column && !is_common_word(bytes) || !is_prose(bytes)))
        || looks_generated(bytes) && bytes.iter().all(|b| is_base64(*b) || is_word(*b));
    is_secret.then_some(value)
}
