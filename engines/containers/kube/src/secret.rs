//! The decoded values of a Secret.

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;

use crate::{Error, ObjectRef, discovery::text};

/// One key of a Secret. Its `Debug` output omits the value.
#[derive(Clone)]
pub struct SecretEntry {
    /// The key.
    pub key: String,
    /// The decoded value, which may be binary.
    pub value: Vec<u8>,
}

impl SecretEntry {
    /// Returns the value as it is stored.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(&self.value)
    }
}

impl fmt::Debug for SecretEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretEntry")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

pub(crate) fn decode(target: &ObjectRef, secret: &Value) -> Result<Vec<SecretEntry>, Error> {
    if !target.resource.is("secrets") {
        return Err(Error::Unavailable(format!("{} is not a Secret", target.label())));
    }
    let entry = |(key, value): (&String, &Value)| {
        // The decoder's error would quote a byte of the value.
        let invalid = |_| Error::Unavailable(format!("invalid base64 in key `{key}` of {}", target.label()));
        Ok(SecretEntry {
            key: key.clone(),
            value: STANDARD.decode(text(value)).map_err(invalid)?,
        })
    };
    secret["data"].as_object().into_iter().flatten().map(entry).collect()
}
