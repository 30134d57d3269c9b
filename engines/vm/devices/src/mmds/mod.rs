//! MMDS: a document that a guest reads over HTTP at an address of its own, as clouds offer one.
//!
//! [`Mmds`] is the document with the rules by which it is asked; whoever owns the machine writes it at any time, before the
//! start too. [`http`] turns a request's bytes into an answer, and [`stack`] is as much of ARP, IPv4 and TCP as one needs to
//! be asked through a network device. Nothing of it leaves the machine.

pub mod http;
pub mod stack;

use std::collections::HashMap;

use parking_lot::Mutex;
use serde_json::Value;
use thiserror::Error;

use crate::virtio::entropy::Source;

/// The size that the document may have, in bytes of JSON, if nothing else is said.
pub const DEFAULT_LIMIT: usize = 51_200;
/// The longest that a token may be good, in seconds.
pub const MAX_TTL: u32 = 21_600;
/// Tokens that are kept. The one that ends first goes when there is another one.
const TOKENS: usize = 1024;

/// Why the document is not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum StoreError {
    /// There is none that could be changed.
    #[error("The MMDS data store is not initialized.")]
    Missing,
    /// It would be too large.
    #[error("The MMDS patch request doesn't fit.")]
    Full,
    /// It is no object.
    #[error("The MMDS data store must be a JSON object.")]
    Shape,
}

/// By which requests it is asked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Session {
    /// Plain ones (V1). A token is taken and not looked at.
    #[default]
    Open,
    /// Ones with a token (V2).
    Token,
}

/// In which form it answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// As the request asks: JSON for `Accept: application/json`, otherwise as EC2's service does.
    #[default]
    AsAsked,
    /// As EC2's service does, whatever is asked for.
    Imds,
}

/// What was asked of it since it was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Requests that had no token.
    pub no_token: u64,
    /// Requests with a token that is none, or not any more.
    pub bad_token: u64,
    /// Frames from the guest that were for it.
    pub frames: u64,
    /// Frames of them that are nothing it knows.
    pub frames_bad: u64,
    /// Connections that were opened.
    pub connections: u64,
    /// Frames to the guest.
    pub sent: u64,
    /// Bytes of them.
    pub sent_bytes: u64,
}

struct Inner {
    document: Option<Value>,
    limit: usize,
    session: Session,
    format: Format,
    // When each token ends, in nanoseconds of the devices' clock.
    tokens: HashMap<String, u64>,
    random: Source,
    counts: Counts,
}

/// The document and how it is asked. Shared by the API and the machine's network devices.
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

/// What is found at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Found {
    Text(String),
    Json(String),
    Missing,
    /// It has no form in which EC2's service would answer.
    Shapeless,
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
    /// An empty one whose document may have so many bytes, with a source of random bytes for its tokens.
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

    /// Says by which requests it is asked and in which form it answers.
    pub fn configure(&self, session: Session, format: Format) {
        let mut inner = self.inner.lock();
        (inner.session, inner.format) = (session, format);
    }

    /// The size that the document may have.
    pub fn set_limit(&self, limit: usize) {
        self.inner.lock().limit = limit;
    }

    /// The document; null if there is none.
    pub fn get(&self) -> Value {
        self.inner.lock().document.clone().unwrap_or(Value::Null)
    }

    /// Takes another document.
    ///
    /// # Errors
    /// It is too large or no object; the old one is kept.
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

    /// Changes the document (RFC 7396).
    ///
    /// # Errors
    /// There is none, or it would be too large or no object; it is as it was.
    pub fn patch(&self, change: Value) -> Result<(), StoreError> {
        let mut new = self.inner.lock().document.clone().ok_or(StoreError::Missing)?;
        merge(&mut new, change);
        self.put(new)
    }

    /// Its numbers.
    pub fn counts(&self) -> Counts {
        self.inner.lock().counts
    }

    pub(crate) fn count(&self, add: impl FnOnce(&mut Counts)) {
        add(&mut self.inner.lock().counts);
    }

    pub(crate) fn session(&self) -> Session {
        self.inner.lock().session
    }

    /// A new token that is good for so many seconds.
    pub(crate) fn token(&self, ttl_s: u32, now: u64) -> String {
        let mut inner = self.inner.lock();
        let mut raw = [0; 24];
        (inner.random)(&mut raw);
        let token: String = raw.iter().map(|b| format!("{b:02x}")).collect();
        inner.tokens.retain(|_, end| *end > now);
        if inner.tokens.len() >= TOKENS
            && let Some(first) = inner.tokens.iter().min_by_key(|t| t.1).map(|t| t.0.clone())
        {
            inner.tokens.remove(&first);
        }
        let end = now.saturating_add(u64::from(ttl_s) * 1_000_000_000);
        inner.tokens.insert(token.clone(), end);
        token
    }

    /// Whether a token is good now.
    pub(crate) fn good(&self, token: &str, now: u64) -> bool {
        self.inner.lock().tokens.get(token).is_some_and(|end| *end > now)
    }

    /// What is at a path, in the form that is asked for.
    pub(crate) fn find(&self, path: &str, json: bool) -> Found {
        let inner = self.inner.lock();
        // Slashes in a row are one, and one at the end is none.
        let parts = path.split('/').filter(|p| !p.is_empty());
        let pointer: String = parts.flat_map(|p| ["/", p]).collect();
        let Some(value) = inner.document.as_ref().and_then(|d| d.pointer(&pointer)) else {
            return Found::Missing;
        };
        if json && inner.format == Format::AsAsked {
            return Found::Json(value.to_string());
        }
        match value {
            Value::String(s) => Found::Text(s.clone()),
            Value::Object(map) => {
                let line = |(key, value): (&String, &Value)| {
                    let more = if value.is_object() { "/" } else { "" };
                    format!("{key}{more}")
                };
                Found::Text(map.iter().map(line).collect::<Vec<_>>().join("\n"))
            }
            _ => Found::Shapeless,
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
        let text = |s: &str| Found::Text(s.to_owned());
        assert_eq!(m.find("/latest/meta-data/ami-id", false), text("ami-1"));
        assert_eq!(m.find("//latest///meta-data/", false), text("ami-id\nn\nnet/"));
        assert_eq!(m.find("/", false), text("latest/"));
        assert_eq!(m.find("/latest/meta-data/n", false), Found::Shapeless);
        assert_eq!(m.find("/latest/meta-data/n", true), Found::Json("5".to_owned()));
        assert_eq!(m.find("/latest/list/1", false), text("y"));
        assert_eq!(m.find("/latest/none", true), Found::Missing);
        m.configure(Session::Open, Format::Imds);
        assert_eq!(m.find("/latest/meta-data/ami-id", true), text("ami-1"));
    }

    #[test]
    fn tokens_end_and_are_bounded() {
        let m = store();
        let t = m.token(2, 0);
        assert!(m.good(&t, 1_999_999_999) && !m.good(&t, 2_000_000_000) && !m.good("", 0));
        for i in 0..3000 {
            m.token(100, i);
        }
        assert!(m.inner.lock().tokens.len() <= TOKENS);
    }
}
