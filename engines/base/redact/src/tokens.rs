//! Secrets with a format of their own: vendor tokens, JWTs, password hashes, and credentials in URLs.

use crate::{
    Span, encodings,
    scan::{Text, Word, entries, is_base64, is_blank, is_one_of, is_word, looks_generated, looks_like_password},
    values,
};

/// Maximum length of the user and password of a URL, in bytes. Cloud registries use tokens of this size.
const MAX_USERINFO: usize = 4096;
/// Minimum length of a token after its vendor's prefix.
const MIN_TOKEN: usize = 8;
/// The length of `K10` and the hash of the CA, with which a token of k3s or RKE2 starts.
const K3S_HASH_LEN: usize = 67;

/// Returns the vendors' prefixes that start like `word`.
fn prefixes(word: &[u8]) -> Option<&'static str> {
    Some(match word.first_chunk::<2>()? {
        b"gh" => "ghp_ gho_ ghu_ ghs_ ghr_",
        b"gi" => "github_pat_",
        b"gl" => "glpat- glrt- gldt- glptt- glcbt- gloas- glagent- glsa_ glc_",
        b"xo" => "xoxb- xoxp- xoxa- xoxr- xoxs- xoxe- xoxc-",
        b"xa" => "xapp-",
        b"sk" => "sk_live_ sk_test_ sk-ant- sk-proj-",
        b"rk" => "rk_live_ rk_test_",
        b"wh" => "whsec_",
        b"AI" => "AIza",
        b"AG" => "AGE-SECRET-KEY-",
        b"AT" => "ATATT ATBB",
        b"GO" => "GOCSPX-",
        b"ya" => "ya29.",
        b"hv" => "hvs. hvb. hvr.",
        b"py" => "pypi-Ag",
        b"do" => "dop_v1_ doo_v1_ dor_v1_",
        b"dc" => "dckr_pat_",
        b"dp" => "dp.pt. dp.st.",
        b"sh" => "shpat_ shpss_ shpca_",
        b"sq" => "sq0atp- sq0csp-",
        b"ts" => "tskey-",
        b"SG" => "SG.",
        b"SW" => "SWMTKN-",
        b"PM" => "PMAK-",
        b"NR" => "NRAK-",
        _ => return None,
    })
}

fn is_vendor_token(word: &[u8]) -> bool {
    match word {
        [b'e', b'y', b'J', ..] => word.len() >= 12 && word[..word.len() - 1].contains(&b'.'),
        // Vault before 1.10.
        [b's', b'.', rest @ ..] => {
            rest.len() == 24 && rest.iter().all(u8::is_ascii_alphanumeric) && looks_like_password(rest)
        }
        // These prefixes also start ordinary names, such as npm_config_cache.
        [b's', b'k', b'-', rest @ ..] | [b'n', b'p', b'm', b'_', rest @ ..] | [b'h', b'f', b'_', rest @ ..]
            if looks_generated(rest) || rest.len() >= 20 && rest.iter().all(u8::is_ascii_alphanumeric) =>
        {
            true
        }
        _ => prefixes(word)
            .is_some_and(|list| entries(list).any(|p| word.starts_with(p) && word.len() >= p.len() + MIN_TOKEN)),
    }
}

/// Recognises Kubernetes' bootstrap tokens. Unlike a name or a hash, their secret has inner digits and letters after `f`.
fn is_bootstrap_token(word: &[u8]) -> bool {
    let Some((id, [b'.', secret @ ..])) = word.split_at_checked(6) else {
        return false;
    };
    secret.len() == 16
        && id
            .iter()
            .chain(secret)
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
        && secret[..15].iter().any(u8::is_ascii_digit)
        && !secret.iter().all(u8::is_ascii_hexdigit)
}

/// Returns the secret that starts with or directly follows `word`. Other secrets that it implies are added to `found`.
pub(crate) fn find(text: Text<'_>, word: &Word<'_>, found: &mut Vec<Span>) -> Option<Span> {
    // The dash of a removed line in a diff.
    let start = word.start + usize::from(word.bytes.starts_with(b"-"));
    let bytes = text.get(&(start..word.end));
    if bytes.starts_with(b"SWMKEY-")
        || bytes.len() == K3S_HASH_LEN && bytes.starts_with(b"K10") && text.has(word.end, "::")
    {
        return Some(values::bare(text, start));
    }
    if bytes.len() > MIN_TOKEN && (is_vendor_token(bytes) || is_bootstrap_token(bytes)) {
        return Some(start..text.skip_back(word.end, |b| b == b'.'));
    }
    if bytes.len() == 20 && (bytes.starts_with(b"AKIA") || bytes.starts_with(b"ASIA")) {
        // AWS's credential files in CSV have the secret key next to its ID.
        found.extend(
            text.runs(word.end..word.end + 64, is_base64)
                .find(|run| run.len() == 40),
        );
        return Some(start..word.end);
    }
    match (text.before(word.start), text.at(word.end)) {
        (_, b':') if text.has(word.end, "://") => url_credentials(text, word.end + 3),
        (b'$', b'$')
            if is_one_of(
                bytes,
                "1 2a 2b 2x 2y 5 6 7 y gy apr1 sha1 argon2i argon2d argon2id scrypt pbkdf2-sha256",
            ) =>
        {
            password_hash(text, word.start - 1, word.end + 1)
        }
        (_, b'$') if is_one_of(bytes, "SCRAM-SHA-256 pbkdf2_sha256") => Some(values::bare(text, word.start)),
        (b'{', b'}') if is_one_of(bytes, "SHA SSHA SSHA256 SSHA512 MD5 SMD5") => {
            password_hash(text, word.end + 1, word.end + 1)
        }
        // Dovecot and OpenLDAP.
        (b'{', b'}') if matches!(bytes, b"PLAIN" | b"CLEARTEXT" | b"CRYPT" | b"crypt") => {
            let end = || text.skip(word.end + 1, |b| b > b' ' && !b":\"'".contains(&b));
            b": \t"
                .contains(&text.before(word.start - 1))
                .then(|| word.end + 1..end())
        }
        // Nagios's resource.cfg.
        (b'$', b'$') if bytes.starts_with(b"USER") && text.at(word.end + 1) == b'=' => {
            (text.at(word.end + 2) != b'/').then(|| values::bare(text, word.end + 2))
        }
        // Sendmail's authinfo: "U:user" "P:password".
        (b'"', b':') if bytes == b"P" && text.has(word.start.wrapping_sub(3), "\" ") => {
            Some(word.end + 1..values::quoted(text, word.start - 1).end)
        }
        // Percona Toolkit: h=host,u=user,p=password.
        (b',', b'=') if bytes == b"p" && text.has(text.skip_back(word.start - 1, is_word).wrapping_sub(2), "u=") => {
            Some(values::word(text, word.end + 1))
        }
        // Go's MySQL driver: user:password@tcp(host)/db.
        (b'@', b'(') if matches!(bytes, b"tcp" | b"unix") => {
            let user = text.skip_back(word.start, |b| b > b' ' && !b"\"'(".contains(&b));
            Some(user + memchr::memchr(b':', text.get(&(user..word.start)))? + 1..word.start - 1)
        }
        // Telegram: 123456789:AA….
        (b':', _)
            if bytes.len() >= 34
                && bytes.starts_with(b"AA")
                && word.start > 8
                && text
                    .get(&(word.start - 8..word.start - 1))
                    .iter()
                    .all(u8::is_ascii_digit) =>
        {
            Some(start..word.end)
        }
        (_, b'/') if matches!(word.previous, b"sqlplus" | b"thin") => {
            Some(word.end + 1..text.skip(word.end, |b| b > b' ' && b != b'@'))
        }
        (_, b'/') => webhook(text, word),
        (_, b' ') if bytes.eq_ignore_ascii_case(b"bearer") || bytes.eq_ignore_ascii_case(b"basic") => {
            scheme(text, word)
        }
        _ => None,
    }
}

fn password_hash(text: Text<'_>, start: usize, body: usize) -> Option<Span> {
    let end = text.skip(body, |b| is_base64(b) || b"$.,".contains(&b));
    // Shell scripts have `$1$2`.
    (end - body >= MIN_TOKEN).then_some(start..end)
}

/// Returns `Bearer TOKEN` or `Basic CREDENTIALS`, but not "basic authentication".
fn scheme(text: Text<'_>, word: &Word<'_>) -> Option<Span> {
    let start = text.skip(word.end, is_blank);
    let end = text.skip(start, |b| is_base64(b) || is_word(b) || b == b'~');
    let value = Some(text.get(&(start..end))).filter(|value| value.len() >= MIN_TOKEN)?;
    let is_secret = if word.bytes.eq_ignore_ascii_case(b"basic") {
        looks_generated(value) || encodings::base64_text(value).is_some()
    } else {
        !["auth", "token", "realm=", "error=", "credential"]
            .iter()
            .any(|p| text.has(start, p))
            || value.iter().any(u8::is_ascii_digit)
    };
    is_secret.then_some(word.start..end)
}

fn webhook(text: Text<'_>, host: &Word<'_>) -> Option<Span> {
    let path = match host.bytes {
        b"hooks.slack.com" | b"hooks.zapier.com" => "/",
        b"discord.com" | b"discordapp.com" => "/api/webhooks/",
        b"outlook.office.com" => "/webhook/",
        name if name.ends_with(b".webhook.office.com") => "/",
        _ => return None,
    };
    text.has(host.end, path)
        .then(|| values::bare(text, host.end + path.len()))
}

/// Returns the password, or the token used as a user name, of the URL whose authority is at `start`.
fn url_credentials(text: Text<'_>, start: usize) -> Option<Span> {
    let text = text.until(start + MAX_USERINFO);
    let user_end = text.skip(start, |b| b > b' ' && !b":/?#\"'<>[,".contains(&b));
    let user = text.get(&(start..user_end));
    if let Some(len) = memchr::memchr(b'@', user)
        && len >= 20
        && user[..len].iter().all(u8::is_ascii_alphanumeric)
    {
        return Some(start..start + len);
    }
    if text.at(user_end) != b':' {
        return None;
    }
    let password = user_end + 1;
    let digits = text.skip(password, |b| b.is_ascii_digit());
    let is_port = (1..=5).contains(&(digits - password)) && b"/?,;".contains(&text.at(digits));
    if is_port || text.has(password, "${") || text.has(password, "{{") {
        return None;
    }
    // People leave `/`, `#` and `@` unescaped in passwords, so the last `@` before the host counts.
    let (mut end, mut at_sign) = (password, None);
    loop {
        match text.at(end) {
            0..=b' ' | b'"' => break,
            b'/' | b'?' | b',' | b'\'' if at_sign.is_some() => break,
            b':' if text.has(end, "://") => break,
            b'@' => at_sign = Some(end),
            _ => {}
        }
        end += 1;
    }
    // The `@` may be yet to come, or cut off by the edge of a pane.
    let rest = text.get(&(password..end));
    let is_cut = (end == text.0.len()
        || ["…", "›"]
            .iter()
            .any(|mark| memchr::memmem::find(rest, mark.as_bytes()).is_some()))
        && text.at(digits).is_ascii_alphabetic()
        && !rest.contains(&b'/')
        && !text.has(password, "port")
        && end < start + MAX_USERINFO;
    at_sign.or(is_cut.then_some(end)).map(|end| password..end)
}
