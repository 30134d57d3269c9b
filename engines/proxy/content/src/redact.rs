//! Redaction rules for headers, keys and text.

use std::{borrow::Cow, ops::Range};

use qd_redact::{Redactor, is_secret_name};
use regex::{Regex, RegexBuilder};

/// The replacement for a redacted value.
pub const REDACTION_MARKER: &str = qd_redact::MARKER;

const MAX_PATTERNS: usize = 64;
const REGEX_SIZE_LIMIT: usize = 1 << 20;

/// The rules: names of headers and of keys, and patterns of text.
#[derive(Debug, Clone)]
pub struct Rules {
    headers: Vec<String>,
    keys: Vec<String>,
    patterns: Vec<Regex>,
    redactor: Option<Redactor>,
}

const HEADERS: [&str; 10] = [
    "authorization",
    "proxy-authorization",
    "cookie",
    "set-cookie",
    "x-api-key",
    "x-auth-token",
    "x-csrf-token",
    "x-amz-security-token",
    "x-vault-token",
    "www-authenticate",
];

const KEYS: [&str; 13] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "apikey",
    "accesskey",
    "privatekey",
    "credential",
    "authorization",
    "sessionid",
    "creditcard",
    "cvv",
];

fn compiled(pattern: &str) -> Result<Regex, String> {
    RegexBuilder::new(pattern)
        .size_limit(REGEX_SIZE_LIMIT)
        .nest_limit(100)
        .build()
        .map_err(|error| {
            error
                .to_string()
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ")
                .to_owned()
        })
}

impl Default for Rules {
    /// Redacts common secrets: credentials, cookies, keys with secret names and bearer tokens.
    fn default() -> Self {
        Rules {
            headers: HEADERS.map(str::to_owned).to_vec(),
            keys: KEYS.map(str::to_owned).to_vec(),
            patterns: Vec::new(),
            redactor: Some(Redactor::default()),
        }
    }
}

/// Lower-cases a key and drops its separators.
fn plain(key: &str) -> String {
    key.chars()
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

impl Rules {
    /// Returns rules that redact nothing.
    pub fn none() -> Rules {
        Rules {
            headers: Vec::new(),
            keys: Vec::new(),
            patterns: Vec::new(),
            redactor: None,
        }
    }

    /// Adds a secret header.
    #[must_use]
    pub fn with_header(mut self, name: &str) -> Rules {
        self.headers.push(name.to_ascii_lowercase());
        self
    }

    /// Adds a substring of secret key names. Case and separators are ignored.
    #[must_use]
    pub fn with_key(mut self, part: &str) -> Rules {
        self.keys.push(plain(part));
        self.keys.retain(|k| !k.is_empty());
        self
    }

    /// Adds a regular expression whose matches are redacted. Fails if the pattern is invalid or there are too many.
    pub fn with_pattern(mut self, pattern: &str) -> Result<Rules, String> {
        if self.patterns.len() >= MAX_PATTERNS {
            return Err(format!("too many redaction patterns: the limit is {MAX_PATTERNS}"));
        }
        self.patterns.push(compiled(pattern)?);
        Ok(self)
    }

    /// Whether a header's value is secret.
    pub fn is_header(&self, name: &str) -> bool {
        self.headers.iter().any(|h| h.eq_ignore_ascii_case(name)) || self.redactor.is_some() && is_secret_name(name)
    }

    /// Whether a key's value is secret.
    pub fn is_key(&self, key: &str) -> bool {
        let letters = plain(key);
        self.keys.iter().any(|k| letters.contains(k.as_str())) || self.redactor.is_some() && is_secret_name(key)
    }

    /// Redacts a header value.
    pub fn header<'v>(&self, name: &str, value: &'v str) -> Cow<'v, str> {
        if self.is_header(name) {
            Cow::Borrowed(REDACTION_MARKER)
        } else {
            self.redact(value)
        }
    }

    /// Redacts the secrets in a text.
    pub fn redact<'t>(&self, text: &'t str) -> Cow<'t, str> {
        qd_redact::replace_text(text, &self.find(text.as_bytes()))
    }

    /// Uses this redactor, with its custom rules, instead of the default one.
    #[must_use]
    pub fn with_redactor(mut self, redactor: Redactor) -> Rules {
        self.redactor = Some(redactor);
        self
    }

    /// Returns the sorted, disjoint ranges of the secrets in any bytes.
    pub fn find(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let mut found = self
            .redactor
            .as_ref()
            .map(|redactor| redactor.find(bytes))
            .unwrap_or_default();
        found.extend(self.pattern_matches(bytes));
        qd_redact::merge(found)
    }

    fn pattern_matches(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        for pattern in &self.patterns {
            let mut offset = 0;
            for chunk in bytes.utf8_chunks() {
                found.extend(
                    pattern
                        .find_iter(chunk.valid())
                        .map(|m| offset + m.start()..offset + m.end()),
                );
                offset += chunk.valid().len() + chunk.invalid().len();
            }
        }
        qd_redact::merge(found)
    }

    /// Redacts JSON. Returns `None` for anything else.
    pub(crate) fn json(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let redacted = self.redactor.as_ref()?.json(bytes, &|key| self.is_key(key))?;
        Some(qd_redact::replace(&redacted, &self.pattern_matches(&redacted)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_patterns_cover() {
        let rules = Rules::default()
            .with_header("X-Own")
            .with_key("pin-code")
            .with_pattern("sk_[a-z]+")
            .unwrap();
        assert_eq!(rules.header("Authorization", "Basic x"), REDACTION_MARKER);
        assert_eq!(rules.header("x-own", "1"), REDACTION_MARKER);
        assert_eq!(rules.header("accept", "text/html"), "text/html");
        for key in ["password", "userPassword", "access_token", "API-Key", "pinCode"] {
            assert!(rules.is_key(key), "{key}");
        }
        assert!(!rules.is_key("name"));
        assert_eq!(
            rules.redact("a Bearer abcdefgh1 b sk_live"),
            "a [redacted] b [redacted]"
        );
        assert_eq!(rules.redact("t=eyJhbGciOi.eyJzdWIiOi.sig"), "t=[redacted]");
        assert!(Rules::none().with_pattern("(").is_err());
        assert_eq!(Rules::none().redact("Bearer abcdefgh1"), "Bearer abcdefgh1");
    }
}
