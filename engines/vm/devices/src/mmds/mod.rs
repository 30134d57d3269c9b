//! MMDS, the microVM metadata service: a JSON document that the guest reads over HTTP.
//!
//! [`Mmds`] holds the document and its access rules. The machine's owner can write it at any time, even before boot.
//! [`http`] handles requests, and [`stack`] is the minimal ARP, IPv4 and TCP stack that serves them inside a network
//! device. MMDS traffic never leaves the machine.

pub mod http;
pub mod stack;

use std::collections::HashMap;

use parking_lot::Mutex;
use serde_json::Value;
use thiserror::Error;

use crate::virtio::entropy::Source;

/// Default size limit of the document, in bytes of JSON.
pub const DEFAULT_LIMIT: usize = 51_200;
/// Maximum token lifetime in seconds.
pub const MAX_TTL: u32 = 21_600;
/// Maximum number of tokens. When full, the one that expires first is evicted.
const MAX_TOKENS: usize = 1024;

/// An error updating the document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum StoreError {
    /// There is no document to patch.
    #[error("The MMDS data store is not initialized.")]
    Missing,
    /// The result would exceed the size limit.
    #[error("The MMDS patch request doesn't fit.")]
    Full,
    /// The value is not a JSON object.
    #[error("The MMDS data store must be a JSON object.")]
    Shape,
}

/// The authentication mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Session {
    /// V1: tokens are optional and not enforced.
    #[default]
    Open,
    /// V2: a valid token is required.
    Token,
}

/// The response format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// JSON for `Accept: application/json`, otherwise EC2's IMDS format.
    #[default]
    AsAsked,
    /// Always EC2's IMDS format.
    Imds,
}

/// Cumulative MMDS counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests that had no token.
    pub no_token: u64,
    /// Requests with an invalid or expired token.
    pub bad_token: u64,
    /// Frames received from the guest.
    pub frames: u64,
    /// Received frames that were malformed or unsupported.
    pub frames_bad: u64,
    /// Connections that were opened.
    pub connections: u64,
    /// Frames to the guest.
    pub sent: u64,
    /// Bytes sent to the guest.
    pub sent_bytes: u64,
}

struct Inner {
    document: Option<Value>,
    limit: usize,
    session: Session,
    format: Format,
    // Expiry time of each token, in nanoseconds of the device clock.
    tokens: HashMap<String, u64>,
    random: Source,
    counts: Counts,
}

/// The metadata store, shared by the API and the machine's network devices.
pub struct Mmds {
    inner: Mutex<Inner>,
}

impl std::fmt::Debug for Mmds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let inner = self.inner.lock();
        f.debug_struct("Mmds")
            .field("session", &inner.session)
            .field("tokens", &inner.tokens.len())
            .finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Lookup {
    Text(String),
    Json(String),
    Missing,
    /// The value has no representation in the IMDS format.
    Unsupported,
}

fn merge(old: &mut Value, change: Value) {
    // RFC 7396.
    let Value::Object(change) = change else {
        *old = change;
        return;
    };
    if !old.is_object() {
        *old = Value::Object(serde_json::Map::new());
    }
    let Value::Object(old) = old else { return };
    for (key, value) in change {
        if value.is_null() {
            old.remove(&key);
        } else {
            merge(old.entry(key).or_insert(Value::Null), value);
        }
    }
}

impl Mmds {
    /// Creates an empty store with a size limit in bytes. `random` supplies the bytes of tokens.
    pub fn new(limit: usize, random: Source) -> Mmds {
        Mmds {
            inner: Mutex::new(Inner {
                document: None,
                limit,
                session: Session::default(),
                format: Format::default(),
                tokens: HashMap::new(),
                random,
                counts: Counts::default(),
            }),
        }
    }

    /// Sets the authentication mode and response format.
    pub fn configure(&self, session: Session, format: Format) {
        let mut inner = self.inner.lock();
        (inner.session, inner.format) = (session, format);
    }

    /// Sets the document's size limit in bytes.
    pub fn set_limit(&self, limit: usize) {
        self.inner.lock().limit = limit;
    }

    /// The document; null if there is none.
    pub fn get(&self) -> Value {
        self.inner.lock().document.clone().unwrap_or(Value::Null)
    }

    /// Replaces the document. Fails if the new one is too large or not an object. The old one is kept.
    pub fn put(&self, document: Value) -> Result<(), StoreError> {
        if !document.is_object() {
            return Err(StoreError::Shape);
        }
        let mut inner = self.inner.lock();
        if document.to_string().len() > inner.limit {
            return Err(StoreError::Full);
        }
        inner.document = Some(document);
        Ok(())
    }

    /// Applies a JSON merge patch (RFC 7396).
    ///
    /// # Errors
    /// There is no document, or the result is too large or not an object. The document is unchanged.
    pub fn patch(&self, change: Value) -> Result<(), StoreError> {
        let mut new = self.inner.lock().document.clone().ok_or(StoreError::Missing)?;
        merge(&mut new, change);
        self.put(new)
    }

    /// Returns the counters.
    pub fn counts(&self) -> Counts {
        self.inner.lock().counts
    }

    pub(crate) fn count(&self, add: impl FnOnce(&mut Counts)) {
        add(&mut self.inner.lock().counts);
    }

    pub(crate) fn session(&self) -> Session {
        self.inner.lock().session
    }

    /// Issues a token that is valid for `ttl_s` seconds.
    pub(crate) fn token(&self, ttl_s: u32, now: u64) -> String {
        let mut inner = self.inner.lock();
        let mut raw = [0; 24];
        (inner.random)(&mut raw);
        let token = hex::encode(raw);
        inner.tokens.retain(|_, end| *end > now);
        if inner.tokens.len() >= MAX_TOKENS
            && let Some(first) = inner.tokens.iter().min_by_key(|t| t.1).map(|t| t.0.clone())
        {
            inner.tokens.remove(&first);
        }
        let end = now.saturating_add(u64::from(ttl_s) * 1_000_000_000);
        inner.tokens.insert(token.clone(), end);
        token
    }

    pub(crate) fn is_valid_token(&self, token: &str, now: u64) -> bool {
        self.inner.lock().tokens.get(token).is_some_and(|end| *end > now)
    }

    pub(crate) fn find(&self, path: &str, json: bool) -> Lookup {
        let inner = self.inner.lock();
        // Repeated and trailing slashes are ignored.
        let parts = path.split('/').filter(|p| !p.is_empty());
        let pointer: String = parts.flat_map(|p| ["/", p]).collect();
        let Some(value) = inner.document.as_ref().and_then(|d| d.pointer(&pointer)) else {
            return Lookup::Missing;
        };
        if json && inner.format == Format::AsAsked {
            return Lookup::Json(value.to_string());
        }
        match value {
            Value::String(s) => Lookup::Text(s.clone()),
            Value::Object(map) => {
                let line = |(key, value): (&String, &Value)| {
                    let more = if value.is_object() { "/" } else { "" };
                    format!("{key}{more}")
                };
                Lookup::Text(map.iter().map(line).collect::<Vec<_>>().join("\n"))
            }
            _ => Lookup::Unsupported,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) fn store() -> Mmds {
        let mut n = 0u8;
        let random = move |b: &mut [u8]| {
            n = n.wrapping_add(1);
            b.fill(n);
        };
        let m = Mmds::new(200, Box::new(random));
        m.put(json!({"latest": {"meta-data": {"ami-id": "ami-1", "n": 5, "net": {"a": "b"}}, "list": ["x", "y"]}}))
            .unwrap();
        m
    }

    #[test]
    fn the_document_is_bounded_and_merged() {
        let m = Mmds::new(30, Box::new(|_| ()));
        assert_eq!(m.get(), Value::Null);
        assert_eq!(m.patch(json!({})), Err(StoreError::Missing));
        assert_eq!(m.put(json!([1])), Err(StoreError::Shape));
        m.put(json!({"a": {"b": 1, "c": 2}})).unwrap();
        m.patch(json!({"a": {"b": null, "d": {"e": null}}})).unwrap();
        assert_eq!(m.get(), json!({"a": {"c": 2, "d": {}}}));
        assert_eq!(m.patch(json!({"long": "012345678901234567890"})), Err(StoreError::Full));
        assert_eq!(m.patch(json!(3)), Err(StoreError::Shape));
        assert_eq!(m.get(), json!({"a": {"c": 2, "d": {}}}));
    }

    #[test]
    fn paths_and_forms() {
        let m = store();
        let text = |s: &str| Lookup::Text(s.to_owned());
        assert_eq!(m.find("/latest/meta-data/ami-id", false), text("ami-1"));
        assert_eq!(m.find("//latest///meta-data/", false), text("ami-id\nn\nnet/"));
        assert_eq!(m.find("/", false), text("latest/"));
        assert_eq!(m.find("/latest/meta-data/n", false), Lookup::Unsupported);
        assert_eq!(m.find("/latest/meta-data/n", true), Lookup::Json("5".to_owned()));
        assert_eq!(m.find("/latest/list/1", false), text("y"));
        assert_eq!(m.find("/latest/none", true), Lookup::Missing);
        m.configure(Session::Open, Format::Imds);
        assert_eq!(m.find("/latest/meta-data/ami-id", true), text("ami-1"));
    }

    #[test]
    fn tokens_end_and_are_bounded() {
        let m = store();
        let t = m.token(2, 0);
        assert!(
            m.is_valid_token(&t, 1_999_999_999) && !m.is_valid_token(&t, 2_000_000_000) && !m.is_valid_token("", 0)
        );
        for i in 0..3000 {
            m.token(100, i);
        }
        assert!(m.inner.lock().tokens.len() <= MAX_TOKENS);
    }
}
