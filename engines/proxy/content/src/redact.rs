//! Redaction rules for headers, keys and text.

use std::{borrow::Cow, ops::Range};

use qd_redact::{Redactor, is_secret_name};

/// The replacement for a redacted value.
pub const REDACTION_MARKER: &str = qd_redact::MARKER;

/// The rules: names of headers and of keys, and a redactor for text.
#[derive(Debug, Clone)]
pub struct Rules {
    headers: Vec<String>,
    keys: Vec<String>,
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

impl Default for Rules {
    /// Redacts common secrets: credentials, cookies, keys with secret names and bearer tokens.
    fn default() -> Self {
        Rules {
            headers: HEADERS.map(str::to_owned).to_vec(),
            keys: KEYS.map(str::to_owned).to_vec(),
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
            redactor: None,
        }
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
        let found = self
            .redactor
            .as_ref()
            .map(|redactor| redactor.find(bytes))
            .unwrap_or_default();
        qd_redact::merge(found)
    }

    /// Redacts JSON. Returns `None` for anything else.
    pub(crate) fn json(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        self.redactor.as_ref()?.json(bytes, &|key| self.is_key(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_headers_keys_and_tokens_are_redacted() {
        let rules = Rules::default();
        assert_eq!(rules.header("Authorization", "Basic x"), REDACTION_MARKER);
        assert_eq!(rules.header("accept", "text/html"), "text/html");
        for key in ["password", "userPassword", "access_token", "API-Key"] {
            assert!(rules.is_key(key), "{key}");
        }
        assert!(!rules.is_key("name"));
        assert_eq!(rules.redact("a Bearer abcdefgh1 b"), "a [redacted] b");
        assert_eq!(rules.redact("t=eyJhbGciOi.eyJzdWIiOi.sig"), "t=[redacted]");
        assert_eq!(Rules::none().redact("Bearer abcdefgh1"), "Bearer abcdefgh1");
    }
}
