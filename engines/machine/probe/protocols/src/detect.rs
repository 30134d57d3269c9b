//! Recognises a protocol from the first bytes of a turn.

use crate::{DecoderConfig, Protocol, http2_frame, mysql, postgres, redis};

/// The number of bytes of a turn that are examined.
pub(crate) const MAX_PREFIX_BYTES: usize = 512;

/// The kind of message that starts a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// The client's first message.
    Login,
    /// The server's first message.
    Greeting,
    Request,
    Response,
    /// A replica's progress report.
    Replication,
    /// A response of this length that switches to HTTP/2.
    Upgrade(usize),
    Compressed,
    Encrypted,
}

impl Opening {
    pub(crate) fn is_from_client(self) -> Option<bool> {
        match self {
            Self::Login | Self::Request | Self::Replication | Self::Compressed => Some(true),
            Self::Greeting | Self::Response | Self::Upgrade(_) => Some(false),
            Self::Encrypted => None,
        }
    }
}

pub(crate) struct TurnPrefix<'a> {
    pub bytes: &'a [u8],
    pub is_from_client: Option<bool>,
    /// Whether these are the connection's first bytes.
    pub is_first: bool,
    /// The protocol for which weak evidence suffices.
    pub expected: Protocol,
}

/// Returns the protocol that the server's address suggests.
pub(crate) fn hint(config: &DecoderConfig) -> Protocol {
    let path_has = |name| config.server_path.as_ref().is_some_and(|path| path.contains(name));
    match config.server_port {
        Some(5432 | 5433 | 6432) => Protocol::Postgres,
        Some(3306 | 6033) => Protocol::Mysql,
        Some(6379 | 26379) => Protocol::Redis,
        _ if path_has(".s.PGSQL") => Protocol::Postgres,
        _ if path_has("mysql") || path_has("mariadb") => Protocol::Mysql,
        _ if path_has("redis") || path_has("valkey") => Protocol::Redis,
        _ => Protocol::Unknown,
    }
}

/// Returns `None` if the bytes are not recognised, or too few. A `known` protocol rules out the others.
pub(crate) fn detect(prefix: &TurnPrefix<'_>, known: Protocol) -> Option<(Protocol, Opening)> {
    match prefix.bytes {
        [0x16, 3, 1..=3, 0..=0x48, _, 1, ..] => return Some((Protocol::Tls, Opening::Encrypted)),
        [0x17, 3, 3, 0..=0x48, _, ..] if known == Protocol::Unknown => {
            return Some((Protocol::Tls, Opening::Encrypted));
        }
        _ => {}
    }
    let candidates = [
        (Protocol::Postgres, postgres::detect(prefix)),
        (Protocol::Redis, redis::detect(prefix)),
        (Protocol::Mysql, mysql::detect(prefix)),
        (Protocol::Http2, http2_frame::detect(prefix)),
    ];
    candidates.into_iter().find_map(|(protocol, opening)| {
        let opening = opening?;
        let fits_sender = prefix.is_from_client.is_none() || prefix.is_from_client == opening.is_from_client();
        (fits_sender && (known == Protocol::Unknown || known == protocol)).then_some((protocol, opening))
    })
}
