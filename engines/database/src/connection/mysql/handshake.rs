//! MySQL's greeting, its switch to TLS and its authentication methods.

use std::{collections::HashMap, sync::Arc};

use mysql_common::{
    auth::plugins::{AuthProc, ChallengeResponsePlugin, Context},
    collations::CollationId,
    constants::{CapabilityFlags, MAX_PAYLOAD_LEN},
    io::ParseBuf,
    packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest},
    proto::MySerialize,
};
use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

use super::packets::{EOF, OK, PacketStream};
use crate::{
    DatabaseError, Result,
    connection::{
        APPLICATION_NAME,
        dial::Attempt,
        login::PublicKey,
        lossy,
        socket::{Peer, Transport},
        tls::TlsMode,
    },
    row::quoted,
};

/// `LOCAL_FILES` and `MULTI_STATEMENTS` are not offered.
const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_LONG_PASSWORD
    .union(CapabilityFlags::CLIENT_PROTOCOL_41)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_CONNECT_ATTRS);
const PROTOCOL_VERSION: u8 = 10;
/// The version from which mysql_common asks for utf8mb4. The server's own is not parsed, as that can panic.
const UTF8MB4_VERSION: (u16, u16, u16) = (5, 5, 3);
const MAX_ROUNDS: usize = 8;
const MAX_KEY_BYTES: usize = 64 << 10;
/// The first byte of a method's further challenges.
const MORE_DATA: u8 = 1;
/// The challenge by which `caching_sha2_password` asks for the password itself.
const FULL_AUTHENTICATION: u8 = 4;

/// Logs in, and returns the version in the server's greeting.
pub(super) async fn log_in(mut stream: PacketStream, attempt: &Attempt<'_>) -> Result<(PacketStream, String)> {
    let packet = stream.receive().await?;
    let greeting = ParseBuf(&packet).parse::<HandshakePacket<'_>>(()).ok();
    let greeting = greeting
        .filter(|greeting| greeting.protocol_version() == PROTOCOL_VERSION)
        .ok_or(DatabaseError::InvalidReply)?;
    let mut capabilities = CAPABILITIES & (greeting.capabilities() | CapabilityFlags::CLIENT_LONG_PASSWORD);
    capabilities.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, attempt.database.is_some());

    let uses_tls = attempt.tls > TlsMode::Disable && greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL);
    if uses_tls {
        capabilities |= CapabilityFlags::CLIENT_SSL;
        stream = start_tls(stream, capabilities, attempt).await?;
    } else if attempt.tls >= TlsMode::Require {
        return Err(attempt.login.tls_not_offered());
    }

    // The account's method may differ from the server's default, and the server then asks for a switch.
    let plugin = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let mut authenticator = Authenticator::new(attempt, uses_tls)?;
    let scramble = authenticator.start(&plugin, &greeting.nonce())?;
    let attributes = HashMap::from([("program_name".to_owned(), APPLICATION_NAME.to_owned())]);
    let response = HandshakeResponse::new(
        Some(scramble),
        UTF8MB4_VERSION,
        Some(without_nul(attempt.login.user())?),
        attempt.database.map(without_nul).transpose()?,
        Some(plugin),
        capabilities,
        (capabilities.contains(CapabilityFlags::CLIENT_CONNECT_ATTRS)).then_some(attributes),
        MAX_PAYLOAD_LEN as u32,
    );
    stream.send(&serialize(&response)).await?;
    authenticator.finish(&mut stream).await?;
    Ok((stream, lossy(greeting.server_version_ref())))
}

/// Returns a name for a field that a NUL byte ends.
fn without_nul(name: &str) -> Result<&[u8]> {
    if name.contains('\0') {
        return Err(DatabaseError::Unsupported(
            "invalid name: it contains a NUL byte".to_owned(),
        ));
    }
    Ok(name.as_bytes())
}

fn serialize(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}

async fn start_tls(
    mut stream: PacketStream,
    capabilities: CapabilityFlags,
    attempt: &Attempt<'_>,
) -> Result<PacketStream> {
    let login = attempt.login;
    let connector = TlsConnector::from(Arc::new(login.tls.client_config(attempt.tls)?));
    let host = login.address().host();
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| DatabaseError::Tls(format!("invalid host name for TLS: {host}")))?;
    let request = SslRequest::new(
        capabilities,
        MAX_PAYLOAD_LEN as u32,
        CollationId::UTF8MB4_GENERAL_CI as u8,
    );
    stream.send(&serialize(&request)).await?;
    stream
        .upgrade(async |plain| match connector.connect(name, plain).await {
            Ok(encrypted) => Ok(Box::new(encrypted) as Box<dyn Transport>),
            Err(error) => Err(login.handshake_error(&error)),
        })
        .await
}

/// The inputs of an authentication method.
struct Secrets<'a> {
    attempt: &'a Attempt<'a>,
    uses_tls: bool,
    nonce: Vec<u8>,
    public_key: Option<String>,
}

impl Context for &Secrets<'_> {
    fn pass(&self) -> &[u8] {
        self.attempt.password.unwrap_or_default().as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        self.attempt.peer == Peer::UnixSocket
    }

    fn is_tls_transport(&self) -> bool {
        self.uses_tls
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        self.public_key.as_deref().map(str::as_bytes)
    }
}

impl Secrets<'_> {
    fn is_private(&self) -> bool {
        self.uses_tls || self.attempt.peer == Peer::UnixSocket
    }

    /// Fails if the password itself would need RSA, and the user has not allowed that. Anyone on the path could
    /// substitute the key that the server sends.
    fn check_full_authentication(&self) -> Result<()> {
        if self.is_private() || self.attempt.login.public_key.is_some() {
            return Ok(());
        }
        Err(DatabaseError::Unsupported(
            "the server needs the password itself, and the connection has no TLS; use TLS or the unix socket, \
            or add server-public-key-path=FILE or get-server-public-key=true to the URL"
                .to_owned(),
        ))
    }
}

/// The client's side of the authentication.
struct Authenticator<'a> {
    secrets: Secrets<'a>,
    /// The method in progress. There is none without a password.
    method: Option<AuthProc>,
}

impl<'a> Authenticator<'a> {
    fn new(attempt: &'a Attempt<'a>, uses_tls: bool) -> Result<Self> {
        let public_key = match &attempt.login.public_key {
            Some(PublicKey::File(path)) => Some(
                qd_os::input::read_text(path, MAX_KEY_BYTES)
                    .map_err(|error| DatabaseError::Settings(format!("cannot read {}: {error}", path.display())))?,
            ),
            Some(PublicKey::FromServer) | None => None,
        };
        let secrets = Secrets {
            attempt,
            uses_tls,
            nonce: Vec::new(),
            public_key,
        };
        Ok(Self { secrets, method: None })
    }

    /// Starts a method, and returns its first response.
    fn start(&mut self, plugin: &AuthPlugin<'_>, nonce: &[u8]) -> Result<Vec<u8>> {
        let secrets = &mut self.secrets;
        let is_socket_login = matches!(plugin.as_bytes(), b"auth_socket" | b"unix_socket" | b"");
        self.method = None;
        if secrets.attempt.password.is_none() || is_socket_login {
            return Ok(Vec::new());
        }
        match plugin {
            AuthPlugin::MysqlNativePassword | AuthPlugin::CachingSha2Password => {}
            AuthPlugin::Sha256Password => secrets.check_full_authentication()?,
            AuthPlugin::MysqlClearPassword if secrets.is_private() && secrets.attempt.login.allows_cleartext => {}
            AuthPlugin::MysqlClearPassword => {
                let message = "mysql_clear_password needs enable-cleartext-plugin=true, and TLS or the unix socket";
                return Err(DatabaseError::Unsupported(message.to_owned()));
            }
            _ => {
                let name = quoted(&lossy(plugin.as_bytes()));
                return Err(DatabaseError::Unsupported(format!(
                    "unsupported authentication plugin {name}"
                )));
            }
        }
        secrets.nonce = nonce.to_vec();
        self.method = plugin.init().ok();
        Ok(self.respond(nonce)?.unwrap_or_default())
    }

    fn respond(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>> {
        let method = self.method.as_mut().ok_or(DatabaseError::PasswordRequired)?;
        if matches!(method, AuthProc::CachingSha2Password(_)) && challenge == [FULL_AUTHENTICATION] {
            self.secrets.check_full_authentication()?;
        }
        let response = method.run(&self.secrets, challenge);
        let response = response.map_err(|_| DatabaseError::InvalidReply)?;
        Ok(response.data().map(<[u8]>::to_vec))
    }

    /// Responds to the server until it accepts or refuses the login.
    async fn finish(mut self, stream: &mut PacketStream) -> Result<()> {
        for _ in 0..MAX_ROUNDS {
            let packet = stream.receive().await?;
            let response = match &packet[..] {
                [OK, ..] => return Ok(()),
                [EOF, ..] => {
                    let switch = ParseBuf(&packet).parse::<AuthSwitchRequest<'_>>(());
                    let switch = switch.map_err(|_| DatabaseError::InvalidReply)?;
                    Some(self.start(&switch.auth_plugin(), switch.plugin_data())?)
                }
                [MORE_DATA, challenge @ ..] | challenge => self.respond(challenge)?,
            };
            if let Some(response) = response {
                stream.send(&response).await?;
            }
        }
        Err(DatabaseError::InvalidReply)
    }
}
