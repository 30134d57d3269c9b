//! Classifies the names of variables, fields, headers and flags.

use crate::{
    scan::{Text, entries, is_one_of, looks_generated, looks_like_password},
    values,
};

/// The kind of value that a name announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    /// Chosen by a person, so it may contain blanks.
    Password,
    /// A single word.
    Token,
    /// An HTTP header whose whole value is secret.
    Header,
    /// Secret only if the value looks generated: `key`, `sig`, `code`.
    Ambiguous,
    /// Secret only if the value looks like a password: `community`, `password_admin`.
    Weak,
}

impl NameKind {
    /// Returns whether the name alone makes its value a secret.
    pub(crate) fn is_certain(self) -> bool {
        !matches!(self, Self::Ambiguous | Self::Weak)
    }
}

/// Only this many bytes at the end of a name are examined.
const MAX_NAME: usize = 48;
/// Words that make `key` a secret.
const SECRET_KEYS: &str = "api private priv access secret client account shared master encryption encrypt signing \
    license licence auth app application tls ssl ssh unseal recovery subscription functions hmac jwt deploy admin \
    consumer crypto aes session service preshared wep des validation decryption gossip unlock activation registration \
    enrollment bootstrap cipher seal";
/// Words before `_KEY` in an environment variable that is not secret.
const PUBLIC_KEYS: &str = "public pub primary foreign gpg sort cache partition routing idempotency host object s3";
/// Words before `token` in the name of a cursor or a parser's state.
const PUBLIC_TOKENS: &str = "page next continuation unexpected cancellation";
/// Words after the name of a secret that describe it without revealing it.
const PROPERTIES: &str = "file path dir name id arn url uri endpoint type ttl timeout expiry expires expiration \
    lifetime length len size count limit min max policy enabled required header prefix issuer version command \
    algorithm method scheme encryption encoding format field regex pattern changed updated date time";
/// Words that end like `dbpass` or `dbpwd` but name no password.
const NOT_PASSWORDS: &str = "bypass compass encompass surpass overpass underpass trespass lowpass highpass bandpass \
    multipass subpass renderpass onepass twopass nopass askpass getpass keepass lastpass gopass proxypass xpass \
    minipass oldpwd getpwd";

/// Splits off the last word of a name in snake, kebab or camel case. Trailing digits are ignored.
fn split_last(name: &[u8]) -> (&[u8], &[u8]) {
    let text = Text(name);
    let end = text.skip_back(name.len(), |b| !b.is_ascii_alphabetic());
    let lower = text.skip_back(end, |b| b.is_ascii_lowercase());
    let start = if lower == end {
        text.skip_back(end, |b| b.is_ascii_uppercase())
    } else {
        lower - usize::from(text.before(lower).is_ascii_uppercase())
    };
    (&name[..start], &name[start..end])
}

pub(crate) fn classify(name: &[u8]) -> Option<NameKind> {
    use NameKind::{Ambiguous, Header, Password, Token, Weak};
    let name = &name[name.len().saturating_sub(MAX_NAME)..];
    let (head, last) = split_last(name);
    if last.is_empty() {
        return None;
    }
    let mut buffer = [0; MAX_NAME];
    let word = &mut buffer[..last.len()];
    word.copy_from_slice(last);
    word.make_ascii_lowercase();
    let follows = |list| is_one_of(split_last(head).1, list);
    let is_compound = || head.iter().any(u8::is_ascii_alphabetic);
    let is_variable = || head.ends_with(b"_") && is_compound() && !name.iter().any(u8::is_ascii_lowercase);
    let kind = match &*word {
        // Qualifiers: `client-key-data`, `SECRET_KEY_BASE`, `password_b64`.
        b"data" | b"base" | b"b" | b"hex" | b"hash" | b"value" | b"string" | b"plain" | b"raw" | b"pem" | b"json"
        | b"old" | b"new" | b"again" | b"confirm" | b"confirmation" | b"prod" | b"production" | b"staging" | b"dev" => {
            return classify(head);
        }
        b"nopasswd" | b"chpasswd" | b"htpasswd" | b"gpasswd" | b"kpasswd" => return None,
        b"pass" if follows("proxy fastcgi uwsgi grpc first second tests render") => return None,
        b"pw" | b"passcode" | b"mnemonic" | b"rootpw" | b"bindpw" | b"dbpw" | b"adminpw" | b"masterauth"
        | b"authtok" | b"radiussecrets" => Password,
        b"in" if follows("password") && head.ends_with(b"_") => Password,
        b"text" if follows("clear") => Password,
        b"salt" if follows("hash password secret") => Token,
        b"community" if follows("snmp ro rw read write trap") => Token,
        b"info" if follows("user") && Text(head).has(head.len().saturating_sub(10), "auth.user.") => Token,
        b"community" | b"passwords" | b"encrypt" | b"creds" => Weak,
        b"authorization" | b"cookie" => Header,
        b"token" if follows(PUBLIC_TOKENS) => return None,
        b"key" if follows(PUBLIC_KEYS) => return None,
        b"key" | b"keys" if follows(SECRET_KEYS) => Token,
        // kubeadm's is a key, but nginx's `ssl_certificate_key` is a path.
        b"key" if follows("certificate") && !is_one_of(split_last(split_last(head).0).1, "ssl tls") => Token,
        b"key" | b"pat" | b"salt" | b"pin" if is_variable() => Token,
        b"id" if follows("secret") => Token,
        b"id" if follows("session") => Ambiguous,
        b"signature" if follows("amz goog hub oauth") => Token,
        b"verifier" if follows("code") => Token,
        b"response" if follows("saml") => Token,
        b"auth" | b"credential" | b"credentials" | b"jwt" | b"otp" | b"totp" | b"cvv" | b"cvc" | b"phpsessid"
        | b"jsessionid" | b"sessionid" | b"dockerconfigjson" | b"dockercfg" | b"passwordsalt" | b"rocommunity"
        | b"rwcommunity" => Token,
        b"key" | b"sig" | b"signature" | b"code" | b"session" | b"sid" | b"tokens" | b"secrets" => Ambiguous,
        word if word.ends_with(b"password") || word.ends_with(b"passwd") || word.ends_with(b"passphrase") => Password,
        word if word.ends_with(b"pass") || word.ends_with(b"pwd") || word.ends_with(b"psk") => {
            (!is_one_of(word, NOT_PASSWORDS)).then_some(Password)?
        }
        word if word.ends_with(b"secret") || word.ends_with(b"token") => Token,
        word if word.ends_with(b"cookie") => Header,
        // `DB_PASSWORD_ADMIN`, but not `DB_PASSWORD_FILE`.
        _ if is_variable()
            && (follows("password secret token") || head.ends_with(b"API_KEY_"))
            && !is_one_of(last, PROPERTIES) =>
        {
            Token
        }
        _ if !head.is_empty() && follows("password passwd") && !is_one_of(last, PROPERTIES) => Weak,
        word => {
            let stem = word.strip_suffix(b"key")?;
            entries(SECRET_KEYS)
                .any(|known| stem.ends_with(known))
                .then_some(Token)?
        }
    };
    // Switches: `--no-password`, `has_token`.
    (!follows("no ask has is with without skip use show allow enable disable")).then_some(kind)
}

/// Returns whether a name makes its value a secret, whatever that looks like.
pub(crate) fn is_secret_word(name: &[u8]) -> bool {
    classify(name).is_some_and(NameKind::is_certain)
}

/// Returns whether a name, such as `DB_PASS` or `x-api-key`, announces a secret.
#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    is_secret_word(name.as_bytes())
}

/// Returns whether the whole value of a structured field is a secret.
#[must_use]
pub fn is_secret_field(name: &str, value: &[u8]) -> bool {
    match classify(name.as_bytes()) {
        Some(NameKind::Ambiguous) => looks_generated(value) && !value.iter().any(|b| b" /:".contains(b)),
        Some(NameKind::Weak) => looks_like_password(value),
        Some(_) => !value.is_empty() && !values::is_harmless(name.as_bytes(), Text(value), 0),
        None => false,
    }
}

/// Returns whether a key of a store holds a secret: `db/password`, `/registry/secrets/default/db`.
#[must_use]
pub fn is_secret_path(key: &str) -> bool {
    is_secret_name(key)
        || key
            .split('/')
            .any(|part| is_one_of(part.as_bytes(), "secret secrets passwords credentials"))
}
