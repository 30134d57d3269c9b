//! The packets of MySQL's protocol, within the limit on a reply's size.

use bytes::BytesMut;
use mysql_common::{
    constants::{CapabilityFlags, MAX_PAYLOAD_LEN},
    io::ParseBuf,
    packets::ErrPacket,
    proto::codec::{ChunkDecoder, ChunkInfo, packet_to_chunks},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    DatabaseError, Result,
    connection::{
        MAX_REPLY_BYTES,
        client::connection_lost,
        lossy,
        socket::{READ_BYTES, Transport},
    },
};

pub(super) const OK: u8 = 0;
/// The end of a list. During the login it requests another method.
pub(super) const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;
const HEADER_BYTES: usize = 4;

pub(super) struct PacketStream {
    transport: Box<dyn Transport>,
    input: BytesMut,
    /// The number of the next packet to send. The server's are not checked: its last error may start anew from 0.
    sequence: u8,
    /// The bytes that the current reply may still have.
    budget: usize,
}

impl PacketStream {
    pub(super) fn new(transport: Box<dyn Transport>) -> Self {
        Self {
            transport,
            input: BytesMut::new(),
            sequence: 0,
            budget: MAX_REPLY_BYTES,
        }
    }

    /// Replaces the transport with one that is built on it.
    pub(super) async fn upgrade(
        self,
        handshake: impl AsyncFnOnce(Box<dyn Transport>) -> Result<Box<dyn Transport>>,
    ) -> Result<Self> {
        // Bytes that came before the handshake would pass for encrypted ones.
        if !self.input.is_empty() {
            return Err(DatabaseError::InvalidReply);
        }
        Ok(Self {
            transport: handshake(self.transport).await?,
            ..self
        })
    }

    /// Sends the first packet of a command.
    pub(super) async fn send_command(&mut self, command: u8, argument: &str) -> Result<()> {
        self.sequence = 0;
        self.budget = MAX_REPLY_BYTES;
        self.send(&[&[command], argument.as_bytes()].concat()).await
    }

    pub(super) async fn send(&mut self, mut payload: &[u8]) -> Result<()> {
        let mut bytes = BytesMut::new();
        self.sequence = packet_to_chunks(self.sequence, &mut payload, &mut bytes);
        self.transport.write_all(&bytes).await?;
        Ok(self.transport.flush().await?)
    }

    /// Returns the next packet. The server's error packet becomes [`DatabaseError::Refused`].
    pub(super) async fn receive(&mut self) -> Result<Vec<u8>> {
        let mut decoder = ChunkDecoder::default();
        let mut payload = Vec::new();
        // No row that qd reads needs a second chunk.
        let limit = self.budget.min(MAX_PAYLOAD_LEN - 1);
        let sequence = loop {
            match decoder.decode(&mut self.input, &mut payload, limit) {
                Ok(Some(ChunkInfo::Last(sequence))) => break sequence,
                Ok(None) => self.fill().await?,
                Ok(Some(ChunkInfo::Middle(_))) | Err(_) => return Err(DatabaseError::InvalidReply),
            }
        };
        self.sequence = sequence.wrapping_add(1);
        self.budget = self.budget.saturating_sub(HEADER_BYTES + payload.len());
        if payload.first() == Some(&ERROR) {
            return Err(parse_error(&payload));
        }
        Ok(payload)
    }

    async fn fill(&mut self) -> Result<()> {
        self.input.reserve(READ_BYTES);
        match self.transport.read_buf(&mut self.input).await {
            Ok(1..) => Ok(()),
            // rustls reports a close without its own farewell as an unexpected end.
            Err(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => Err(error.into()),
            Ok(0) | Err(_) => Err(connection_lost()),
        }
    }
}

fn parse_error(payload: &[u8]) -> DatabaseError {
    // An error in place of the greeting, such as that of a full server, has no SQLSTATE.
    let mut format = CapabilityFlags::empty();
    format.set(CapabilityFlags::CLIENT_PROTOCOL_41, payload.get(3) == Some(&b'#'));
    match ParseBuf(payload).parse(format) {
        Ok(ErrPacket::Error(error)) => DatabaseError::Refused {
            code: error.error_code().to_string(),
            message: lossy(error.message_ref()),
        },
        _ => DatabaseError::InvalidReply,
    }
}
