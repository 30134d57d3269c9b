//! The client's error type.

use serde::Deserialize;

/// A failure to configure the client or to complete a request. Messages never contain credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// None of the listed kubeconfig files exists.
    #[error("no kubeconfig found at {0}; set KUBECONFIG or pass --kubeconfig")]
    NoKubeconfig(String),
    /// The kubeconfig, context or in-cluster account is unusable.
    #[error("{0}")]
    Config(String),
    /// The credential plugin or token source failed.
    #[error("cannot get credentials: {0}")]
    Credentials(String),
    /// HTTP 401, with the name of the context.
    #[error("unauthorized (401): the server rejected the credentials of context `{0}`; log in again")]
    Unauthorized(String),
    /// HTTP 403, with the server's message, which names the missing permission.
    #[error("forbidden (403): {0}")]
    Forbidden(String),
    /// HTTP 404, with the server's message.
    #[error("{0} (404)")]
    NotFound(String),
    /// HTTP 409: the object exists already, or a precondition failed.
    #[error("conflict (409): {0}")]
    Conflict(String),
    /// Any other HTTP error.
    #[error("the server returned {code}: {message}")]
    Api {
        /// The HTTP status code.
        code: u16,
        /// The server's message.
        message: String,
    },
    /// The TLS handshake failed because of a certificate.
    #[error("cannot establish TLS with {server}: {cause}; check the certificates in the kubeconfig")]
    Certificate {
        /// The server's URL.
        server: String,
        /// The TLS library's message.
        cause: String,
    },
    /// The connection failed, broke or timed out.
    #[error("cannot reach {server}: {cause}")]
    Unreachable {
        /// The server's URL.
        server: String,
        /// The innermost error.
        cause: String,
    },
    /// The response is not the expected JSON.
    #[error("invalid response from the server: {0}")]
    InvalidResponse(String),
    /// A path, log location or container name is invalid.
    #[error("{0}")]
    InvalidInput(String),
    /// The kubeconfig was changed, and the context's name now stands for another server or CA.
    #[error(
        "refused: context `{context}` now names another cluster ({server}); restore the kubeconfig, or press r in the \
         table of objects to show that cluster"
    )]
    ClusterChanged {
        /// The context's name.
        context: String,
        /// The new server's URL.
        server: String,
    },
}

/// The parts of a `Status` object that errors use.
#[derive(Deserialize)]
struct Status {
    message: String,
}

impl Error {
    /// Converts an HTTP error. `body` is a `Status` object, or text from a proxy.
    pub(crate) fn from_response(code: u16, body: &[u8], context: &str) -> Error {
        let message = match serde_json::from_slice::<Status>(body) {
            Ok(status) => status.message,
            Err(_) => String::from_utf8_lossy(body).trim().chars().take(200).collect(),
        };
        Error::from_status(code, message, context)
    }

    pub(crate) fn from_status(code: u16, message: String, context: &str) -> Error {
        match code {
            401 => Error::Unauthorized(context.to_owned()),
            403 => Error::Forbidden(message),
            404 => Error::NotFound(message),
            409 => Error::Conflict(message),
            _ => Error::Api { code, message },
        }
    }

    pub(crate) fn from_transport(error: &(dyn std::error::Error + 'static), server: String) -> Error {
        let cause = innermost(error);
        // rustls's error is wrapped in `io::Error`s, whose `source` skips it.
        if cause.to_ascii_lowercase().contains("certificate") || cause.contains("UnknownCA") {
            Error::Certificate { server, cause }
        } else {
            Error::Unreachable { server, cause }
        }
    }

    /// Returns whether the same request may succeed later without any action by the user.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Error::Unreachable { .. }
                | Error::Api {
                    code: 408 | 410 | 429 | 500..,
                    ..
                }
        )
    }
}

/// Returns the message of an error's root cause.
pub(crate) fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.last().unwrap_or(error).to_string()
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Error {
        Error::InvalidResponse(error.to_string())
    }
}
