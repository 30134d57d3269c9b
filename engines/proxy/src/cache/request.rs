//! Cache keys, and the properties of a request that decide which entries it may use.

use qd_proxy_config::CacheConfig;
use qd_proxy_wire::{KnownHeader, RequestHead, Scheme};
use smallvec::SmallVec;

use crate::cache::directives::{Directives, list};

/// A URL as `TARGET SCHEME HOST`. A target has no spaces, so no host can imitate the key of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key(pub(crate) SmallVec<u8, 256>);

impl Key {
    fn new(scheme: Scheme, host: &[u8], target: &[u8]) -> Key {
        let port = if scheme == Scheme::Https { ":443" } else { ":80" };
        let mut key = SmallVec::new();
        for part in [target, b" ", scheme.name().as_bytes(), b" "] {
            key.extend_from_slice_copy(part);
        }
        let host = host.strip_suffix(port.as_bytes()).unwrap_or(host);
        key.extend(host.iter().map(u8::to_ascii_lowercase));
        Key(key)
    }

    /// Returns the key of a request that no filter has rewritten yet.
    pub fn from_request(head: &RequestHead) -> Key {
        Key::new(head.scheme, head.host().unwrap_or_default(), head.target())
    }

    fn from_url(url: &str) -> Option<Key> {
        let (scheme, rest) = url.split_once("://")?;
        let mut schemes = [Scheme::Http, Scheme::Https].into_iter();
        let scheme = schemes.find(|known| scheme.eq_ignore_ascii_case(known.name()))?;
        let (host, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let target = format!("/{}", target.strip_prefix('/').unwrap_or(target));
        Some(Key::new(scheme, host.as_bytes(), target.as_bytes()))
    }

    /// Resolves a URL reference. Returns `None` if it has another origin.
    pub(crate) fn resolve(&self, reference: &[u8]) -> Option<Key> {
        let reference = std::str::from_utf8(reference).ok()?.split('#').next()?;
        let (target, origin) = split(&self.0);
        if let Some(key) = Key::from_url(reference) {
            return (split(&key.0).1 == origin).then_some(key);
        }
        let path = target.split(|b| *b == b'?').next()?;
        let base = match reference.as_bytes() {
            [b'/', ..] => &[][..],
            [b'?', ..] => path,
            _ => path.get(..=path.iter().rposition(|b| *b == b'/')?)?,
        };
        Some(Key([base, reference.as_bytes(), origin].concat().into()))
    }
}

/// Returns the target of a key, and the rest.
fn split(key: &[u8]) -> (&[u8], &[u8]) {
    key.split_at(key.iter().position(|b| *b == b' ').unwrap_or(key.len()))
}

/// A selection of URLs to purge.
#[derive(Debug, Clone)]
pub struct UrlPattern {
    key: Key,
    is_prefix: bool,
}

impl UrlPattern {
    /// Parses an absolute URL, or a path, which then matches every host. Returns `None` for other text.
    pub fn parse(url: &str, is_prefix: bool) -> Option<UrlPattern> {
        let key = match url.split('#').next().filter(|url| !url.contains(' '))? {
            path if path.starts_with('/') => Key(path.as_bytes().into()),
            url => Key::from_url(url)?,
        };
        Some(UrlPattern { key, is_prefix })
    }

    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        let ((path, origin), (target, own)) = (split(&self.key.0), split(key));
        (origin.is_empty() || origin == own) && (target == path || self.is_prefix && target.starts_with(path))
    }
}

/// A GET or HEAD request that may use the cache.
#[derive(Debug, Clone)]
pub struct CacheRequest {
    pub(crate) key: Key,
    pub(crate) directives: Directives,
    pub(crate) has_authorization: bool,
    /// Whether it identifies a user, so that it shares only responses that the origin marked as cacheable.
    pub(crate) is_personal: bool,
    /// Whether the origin may respond with less than the whole representation.
    pub(crate) is_partial: bool,
}

/// The request headers that the cache evaluates against an entry.
pub(crate) const CONDITIONS: [&[u8]; 4] = [b"if-none-match", b"if-modified-since", b"if-range", b"range"];

/// Words in the names of headers that identify a user, as in `X-Api-Key`, `Private-Token` and `X-Forwarded-User`.
const CREDENTIAL_WORDS: [&str; 15] = [
    "apikey",
    "auth",
    "authentication",
    "authorization",
    "credentials",
    "email",
    "jwt",
    "key",
    "password",
    "secret",
    "session",
    "sessionid",
    "token",
    "user",
    "username",
];

fn names_credential(header: &[u8]) -> bool {
    // Every browser sends these.
    if header.eq_ignore_ascii_case(b"user-agent") || header.eq_ignore_ascii_case(b"sec-fetch-user") {
        return false;
    }
    let mut words = header.split(|byte| matches!(byte, b'-' | b'_'));
    words.any(|word| {
        CREDENTIAL_WORDS
            .iter()
            .any(|own| word.eq_ignore_ascii_case(own.as_bytes()))
    })
}

impl CacheRequest {
    /// Returns `None` for a request that must bypass the cache.
    pub fn parse(head: &RequestHead, config: &CacheConfig) -> Option<CacheRequest> {
        let (mut has_authorization, mut is_personal, mut is_partial) = (false, false, false);
        for (known, name, _) in head.fields.iter_known() {
            let is = |word: &[u8]| name.eq_ignore_ascii_case(word);
            if is(b"if-match") || is(b"if-unmodified-since") {
                return None;
            }
            has_authorization |= is(b"authorization");
            is_personal |= known == KnownHeader::Cookie && !config.ignore_cookies;
            is_personal |= known == KnownHeader::Other && names_credential(name);
            is_partial |= CONDITIONS.into_iter().any(is);
        }
        let mut directives = Directives::parse(&head.fields);
        directives.no_cache |= list(&head.fields, b"pragma").any(|item| item.eq_ignore_ascii_case(b"no-cache"))
            && head.fields.get(b"cache-control").is_none();
        (matches!(head.method(), b"GET" | b"HEAD") && !directives.no_store).then(|| CacheRequest {
            key: Key::from_request(head),
            directives,
            has_authorization,
            is_personal: is_personal || has_authorization,
            is_partial,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_recognized_by_the_words_of_a_header() {
        for name in [
            "X-Api-Key",
            "x-auth-token",
            "PRIVATE-TOKEN",
            "apikey",
            "Remote_User",
            "Cf-Access-Jwt-Assertion",
        ] {
            assert!(names_credential(name.as_bytes()), "{name}");
        }
        for name in ["User-Agent", "Sec-Fetch-User", "Accept-Language", "X-Monkey"] {
            assert!(!names_credential(name.as_bytes()), "{name}");
        }
    }
}
