//! Lines of password files, which have fields but no names.

use crate::{
    Span,
    prefixes::{MAX_PREFIX, after_number},
    scan::{Text, is_blank, is_one_of, is_quote, is_word, looks_like_password, looks_random},
    values,
};

/// Maximum length of a line whose fields are separated by blanks, in bytes.
const MAX_ENTRY: usize = 200;
/// Maximum number of offsets in a line at which an entry is looked for.
const MAX_STARTS: usize = 8;

/// Returns the secret of a trimmed line.
pub(crate) fn find(text: Text<'_>, line: &Span) -> Option<Span> {
    // The line numbers of `cat -n` and of editors.
    let number = text.skip(line.start, |b| b.is_ascii_digit());
    let start = if is_blank(text.at(number)) {
        text.skip(number, is_blank)
    } else {
        line.start
    };
    let line = &(start..line.end);
    shadow_or_pgpass(text, line).or_else(|| {
        (line.len() <= MAX_ENTRY).then(|| user_and_password(text, line).or_else(|| columns(text, line, b"")))?
    })
}

/// Adds the secret of an entry that follows a prefix. Both may contain colons, so each possible start is tried.
pub(crate) fn find_after_prefix(text: Text<'_>, line: &Span, found: &mut Vec<Span>) {
    let text = text.until(line.end);
    let near = text.until(line.start + MAX_PREFIX);
    let first_word = near.skip(line.start, |b| !is_blank(b));
    let prefix_end = |at: usize| match text.at(at) {
        b':' | b'|' | b')' => Some(at + 1),
        b'#' | b';' | b'<' | b'>' if at == line.start => Some(at + 1),
        b'-' if at < first_word && text.at(at + 1) == b'"' => Some(at + 1),
        b'-' if at < first_word => after_number(near, at + 1, b'-'),
        // A label in brackets, a timestamp or a host's name.
        b']' | b'Z' | b'0'..=b'9' if at + 1 == first_word => Some(at + 1),
        0xe2 if values::is_border(text, at) => Some(at + "│".len()),
        _ => None,
    };
    let unquoted = (line.start..near.0.len()).take_while(|at| !is_quote(text.at(*at)));
    for end in unquoted.filter_map(prefix_end).take(MAX_STARTS) {
        let (prefix, entry) = (text.get(&(line.start..end)), &(text.skip(end, is_blank)..line.end));
        found.extend(shadow_or_pgpass(text, entry));
        if entry.len() <= MAX_ENTRY {
            found.extend(columns(text, entry, prefix));
        }
    }
}

fn is_name(field: &[u8]) -> bool {
    field == b"*" || !field.is_empty() && field.iter().all(|b| is_word(*b) || *b == b'@')
}

fn is_hex(field: &[u8]) -> bool {
    field.iter().all(u8::is_ascii_hexdigit)
}

/// Returns the password of `host:port:database:user:password`, or the hash of a line of /etc/shadow.
fn shadow_or_pgpass(text: Text<'_>, line: &Span) -> Option<Span> {
    let mut fields = text.get(line).splitn(5, |b| *b == b':');
    let is_number = |field: &[u8]| field.iter().all(u8::is_ascii_digit);
    let is_socket_dir = |field: &[u8]| field == b"/tmp" || field.ends_with(b"run/postgresql");
    let first = fields.next().filter(|first| is_name(first) || is_socket_dir(first))?;
    let (second, third, fourth, rest) = (fields.next()?, fields.next()?, fields.next()?, fields.next()?);
    if second.len() >= 13 && is_number(third) && rest.split(|b| *b == b':').map(is_number).eq([true; 5]) {
        let start = line.start + first.len() + 1;
        return Some(start..start + second.len());
    }
    // The input of `newusers`.
    if is_number(third) && is_number(fourth) && looks_random(second) {
        let start = line.start + first.len() + 1;
        return Some(start..start + second.len());
    }
    let is_port = second == b"*" || (4..=5).contains(&second.len()) && is_number(second);
    // IPv6 addresses and compiler messages have as many colons.
    let is_address = is_number(third) || is_hex(third) && is_hex(fourth);
    (is_port && is_name(third) && is_name(fourth) && !is_address && !rest.starts_with(b" "))
        .then(|| line.end - rest.len()..line.end)
}

/// Returns the hash of htdigest's `user:realm:hash`, or a random password in `user:password`.
fn user_and_password(text: Text<'_>, line: &Span) -> Option<Span> {
    let user = text.skip(line.start, |b| {
        b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_'
    });
    if text.at(user) != b':' || !text.at(line.start).is_ascii_lowercase() || text.at(user + 1) <= b' ' {
        return None;
    }
    let last = text.skip_back(line.end, |b| b != b':')..line.end;
    let is_secret = if last.start == user + 1 {
        looks_random(text.get(&last))
    } else {
        let realm = text.get(&(user + 1..last.start - 1));
        last.len() == 32 && is_hex(text.get(&last)) && !realm.contains(&b':') && !is_one_of(realm, "md5")
    };
    is_secret.then_some(last)
}

/// Returns the password of a line of PgBouncer's userlist.txt, Postfix's sasl_passwd, PPP's chap-secrets or JMX's
/// password file. If `prefix` names the file, the password may look like anything.
fn columns(text: Text<'_>, line: &Span, prefix: &[u8]) -> Option<Span> {
    let is_from = |file: &str| memchr::memmem::find(prefix, file.as_bytes()).is_some();
    let bytes = text.get(line);
    let is_quoted = |field: &Span| text.at(field.start) == b'"' && text.before(field.end) == b'"';
    let mut fields = text.runs(line.clone(), |b| !is_blank(b));
    let (first, second, third) = (fields.next()?, fields.next()?, fields.next());
    if is_quoted(&first) && text.at(second.start) == b'"' && is_from("userlist") {
        return Some(values::quoted(text, second.start));
    }
    let Some(third) = third else {
        if is_one_of(text.get(&first), "monitorRole controlRole") {
            return Some(second).filter(|role| !is_one_of(text.get(role), "readonly readwrite"));
        }
        if is_quoted(&first) && is_quoted(&second) {
            let password = values::quoted(text, second.start);
            return Some(password).filter(|password| looks_like_password(text.get(password)));
        }
        let colon = text.skip(second.start, |b| is_word(b) || b == b'@');
        let (user, password) = (text.get(&(second.start..colon)), colon + 1..line.end);
        if text.at(colon) == b':' && is_from("sasl_passwd") {
            return Some(password);
        }
        let host = text.get(&first);
        let is_mail_host = bytes.starts_with(b"[")
            || user.contains(&b'@')
            || ["smtp", "mail", "relay"]
                .iter()
                .any(|part| memchr::memmem::find(host, part.as_bytes()).is_some());
        let is_host = is_mail_host
            && host.contains(&b'.')
            && host.iter().any(u8::is_ascii_lowercase)
            && host.iter().all(|b| is_word(*b) || b"[]:@".contains(b))
            && !host.ends_with(b":");
        let is_relay = bytes.starts_with(b"[") && user.contains(&b'@');
        let is_secret = text.at(colon) == b':'
            && is_host
            && !user.starts_with(b"sha")
            && (is_relay || looks_like_password(text.get(&password)));
        return is_secret.then_some(password);
    };
    let server = text.get(&second);
    let is_ppp = match fields.next().map(|address| text.get(&address)) {
        None => server == b"*" && is_quoted(&first) && is_quoted(&third),
        Some(address) => {
            (address == b"*" || looks_random(text.get(&third)))
                && fields.next().is_none()
                && (server == b"*" || is_one_of(server, "pptpd l2tpd xl2tpd"))
        }
    };
    (is_ppp && third.len() >= 4).then(|| values::word(text, third.start))
}
