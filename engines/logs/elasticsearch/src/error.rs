//! The errors of reading a store. None contains a credential or the text of a location.

use std::{io, path::PathBuf, time::Duration};

use qd_core::{Bytes, HumanDuration};

/// A failure to read a store.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The location is malformed, for this reason.
    #[error("invalid Elasticsearch or OpenSearch location: {0}")]
    Location(String),
    /// The location contains a secret.
    #[error("a location must not contain a password or key: add `?password-file=PATH` or `?password-env=NAME`")]
    SecretInLocation,
    /// The password or key is unavailable, for this reason.
    #[error("cannot read the password or key: {0}")]
    Secret(String),
    /// A certificate or key is unusable.
    #[error("cannot read {}: {cause}", path.display())]
    TlsFile {
        /// The PEM file.
        path: PathBuf,
        /// The reason.
        cause: qd_tls::SetupError,
    },
    /// The TLS settings were rejected.
    #[error("cannot set up TLS: {0}")]
    TlsSetup(#[from] qd_tls::SetupError),
    /// The TCP connection was not established.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {0}; set `ca=PATH` for a private CA, or `tls=off` for plain HTTP")]
    Handshake(io::Error),
    /// The connection failed during a request.
    #[error("request failed: {cause}{}", if *is_encrypted { "" } else { "; if the server uses HTTPS, set `tls=on`" })]
    Request {
        /// The reason.
        cause: qd_http::client::ClientError,
        /// Whether TLS was used.
        is_encrypted: bool,
    },
    /// The response exceeds this size.
    #[error("the response is larger than {0}")]
    ResponseTooLarge(Bytes),
    /// The server did not respond within this time.
    #[error("request timed out after {}", HumanDuration(*.0))]
    Timeout(Duration),
    /// The server responded with 401.
    #[error("login failed (401): check `user` and `password-file`, or `api-key-file`")]
    Unauthorized,
    /// The server responded with this redirect status.
    #[error("the server redirects ({0}), and redirects are not followed: name its final address")]
    Redirect(u16),
    /// The server responded with another error.
    #[error("the server returned {status}: {reason}")]
    Status {
        /// The HTTP status.
        status: u16,
        /// The server's explanation.
        reason: String,
    },
    /// The response is not that of a search API.
    #[error("invalid response: expected the JSON of Elasticsearch or OpenSearch")]
    InvalidResponse,
    /// A search ended this many documents short of its own count.
    #[error("the server did not return {0} of the documents that it counted")]
    MissingResults(u64),
    /// No index has the name or matches the pattern.
    #[error("index `{0}` not found")]
    NoIndex(String),
    /// None of these fields is a date in any index.
    #[error("date field not found (tried {0}): name it with `time-field=NAME`")]
    NoTimeField(String),
    /// No index can be read, for this reason.
    #[error("{0}: name a date field with `time-field=NAME`")]
    TimeFieldType(String),
    /// The temporary file failed.
    #[error("cannot store the documents in a temporary file: {0}")]
    Spool(io::Error),
    /// The lines cannot be passed on.
    #[error("cannot pass on the documents: {0}")]
    Output(io::Error),
}
