//! The client/server protocol of MySQL and MariaDB.
//!
//! The handshake is usually not seen, so the variants that it negotiates are recognised from the packets themselves.

use std::{collections::VecDeque, mem};

use qd_inspect::sql::{self, Dialect};

use crate::{
    Operation, Outcome, Protocol, UndecodedReason,
    detect::{Opening, TurnPrefix},
    framing::{BodySize, Framer, Input, MAX_STATEMENT_BYTES, Message, little_endian},
    pairing::{Interruption, OrderedDecoder, RequestQueue},
    statements::StatementCache,
};

/// A packet of this length continues in the next one.
const MAX_PACKET_BYTES: u64 = 0xff_ffff;
/// Enough for the fixed fields of any response.
const MAX_RESPONSE_BYTES: usize = 24;
/// The length of an EOF packet. The OK packet that replaces it under CLIENT_DEPRECATE_EOF is longer.
const EOF_BYTES: u64 = 5;
const SSL_REQUEST_BYTES: u64 = 32;
const CLIENT_COMPRESS: u64 = 0x20;
const CLIENT_ZSTD_COMPRESSION: u64 = 1 << 26;
const SERVER_MORE_RESULTS_EXIST: u64 = 0x08;
const SERVER_STATUS_CURSOR_EXISTS: u64 = 0x40;
/// MariaDB's identifier for the statement that was prepared last.
const LAST_STATEMENT: u64 = 0xffff_ffff;
const PREPARE_PREFIX: &str = "(prepare) ";
/// MySQL's client sends this on connecting. A syntax error means that the server supports dollar quotes.
const FEATURE_CHECK: &[u8] = b"select $$";
const FEATURE_CHECK_SHAPE: &str = "(feature check)";

const COM_QUIT: u8 = 0x01;
const COM_INIT_DB: u8 = 0x02;
const COM_QUERY: u8 = 0x03;
const COM_FIELD_LIST: u8 = 0x04;
const COM_STATISTICS: u8 = 0x09;
const COM_PROCESS_INFO: u8 = 0x0a;
const COM_PING: u8 = 0x0e;
const COM_CHANGE_USER: u8 = 0x11;
const COM_BINLOG_DUMP: u8 = 0x12;
const COM_STMT_PREPARE: u8 = 0x16;
const COM_STMT_EXECUTE: u8 = 0x17;
const COM_STMT_SEND_LONG_DATA: u8 = 0x18;
const COM_STMT_CLOSE: u8 = 0x19;
const COM_STMT_RESET: u8 = 0x1a;
const COM_STMT_FETCH: u8 = 0x1c;
const COM_BINLOG_DUMP_GTID: u8 = 0x1e;
const COM_RESET_CONNECTION: u8 = 0x1f;
const COM_STMT_BULK_EXECUTE: u8 = 0xfa;

pub(crate) fn detect(prefix: &TurnPrefix<'_>) -> Option<Opening> {
    let is_expected = prefix.expected == Protocol::Mysql;
    let bytes = prefix.bytes;
    match bytes {
        [_, 0, 0, 0, 10, b'1'..=b'9', b'.', b'0'..=b'9', ..] | [_, 0, 0, 0, 10, b'1'..=b'9', b'0'..=b'9', b'.', ..]
            if prefix.is_first || bytes[0] > 45 =>
        {
            Some(Opening::Greeting)
        }
        [_, 0, 0, 0, 0xff, _, 4, b' '..=b'~', ..] if prefix.is_first => Some(Opening::Greeting),
        // TLS plaintext starts with the handshake response, which has CLIENT_PROTOCOL_41, CLIENT_SSL and a filler.
        [_, _, 0, 2, _, flags, ..] if flags & 0x0a == 0x0a && bytes.get(13..32) == Some(&[0; 19]) => {
            Some(Opening::Login)
        }
        // Short commands are sent as they are inside the compressed framing.
        [length, 0, 0, 0, 0, 0, 0, inner, ..] if inner.checked_add(4) == Some(*length) => {
            is_command(&bytes[7..], is_expected).then_some(Opening::Compressed)
        }
        [_, _, _, 0, _, _, 0, 0x78, 0x9c, ..] | [_, _, _, 0, _, _, 0, 0x28, 0xb5, 0x2f, 0xfd, ..] if is_expected => {
            Some(Opening::Compressed)
        }
        _ => is_command(bytes, is_expected).then_some(Opening::Request),
    }
}

fn is_command(bytes: &[u8], is_expected: bool) -> bool {
    match bytes {
        [_, _, _, 0, COM_QUERY | COM_STMT_PREPARE, text @ ..] => skip_attributes(text).is_some_and(sql::is_statement),
        [_, _, _, 0, COM_STMT_EXECUTE, _, _, _, _, 0..=15, 1, 0, 0, 0, ..] | [1, 0, 0, 0, COM_PING, ..] => true,
        [1, 0, 0, 0, COM_QUIT | COM_RESET_CONNECTION | COM_STATISTICS, ..]
        | [5, 0, 0, 0, COM_STMT_CLOSE | COM_STMT_RESET, ..]
        | [9, 0, 0, 0, COM_STMT_FETCH, ..]
        | [_, 0, 0, 0, COM_INIT_DB, b'0'..=b'z', ..] => is_expected,
        _ => false,
    }
}

fn take_integer(bytes: &mut &[u8], width: usize) -> Option<u64> {
    bytes.split_off(..width).map(little_endian)
}

/// Reads a length-encoded integer.
fn take_length(bytes: &mut &[u8]) -> Option<u64> {
    match take_integer(bytes, 1)? {
        0xfc => take_integer(bytes, 2),
        0xfd => take_integer(bytes, 3),
        0xfe => take_integer(bytes, 8),
        0xfb | 0xff => None,
        small => Some(small),
    }
}

/// Returns the text of a COM_QUERY. Attributes start with their count and the byte 1, which no statement does.
fn skip_attributes(body: &[u8]) -> Option<&[u8]> {
    let (count, mut rest) = match body {
        [0, 1, text @ ..] => return Some(text),
        [0xfb..=0xff, ..] => return None,
        [count, 1, rest @ ..] => (usize::from(*count), rest),
        _ => return Some(body),
    };
    let nulls = rest.split_off(..count.div_ceil(8))?;
    rest = rest.strip_prefix(&[1])?;
    let mut types = Vec::new();
    for index in 0..count {
        let column_type = take_integer(&mut rest, 2)? & 0xff;
        let name_length = take_length(&mut rest)?;
        rest = rest.get(name_length as usize..)?;
        if nulls[index / 8] >> (index % 8) & 1 == 0 {
            types.push(column_type);
        }
    }
    for column_type in types {
        // NULL, TINY, SHORT and YEAR, LONG, FLOAT and INT24, then DOUBLE and LONGLONG have fixed widths.
        let width = match column_type {
            6 => 0,
            1 => 1,
            2 | 13 => 2,
            3 | 4 | 9 => 4,
            5 | 8 => 8,
            _ => take_length(&mut rest)?,
        };
        rest = rest.get(width as usize..)?;
    }
    Some(rest)
}

/// The packet that a command awaits next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Greeting,
    Authentication,
    /// One packet of any content.
    Single,
    /// An OK packet or the start of a result set.
    Result,
    Columns(u64),
    /// A row, or the EOF packet that older clients get after the columns.
    FirstRow,
    Rows,
    Prepared,
    /// The definitions of a prepared statement's parameters and columns.
    Definitions(u64),
    Binlog,
}

#[derive(Debug, Default)]
pub(crate) struct MysqlDecoder {
    client: Framer,
    server: Framer,
    /// The state of each pending operation.
    awaited: VecDeque<Awaited>,
    /// The sequence number of the latest packet of the oldest command.
    sequence: u8,
    awaits_handshake: bool,
    is_compressed: bool,
    /// Whether the client is sending a file for LOAD DATA LOCAL.
    is_uploading: bool,
    request_continues: bool,
    response_continues: bool,
    /// Whether an EOF packet may follow the definitions that ended the previous operation.
    allows_eof: bool,
    statements: StatementCache,
}

impl MysqlDecoder {
    pub(crate) fn new(opening: Opening) -> Self {
        let mut decoder = Self {
            awaits_handshake: opening != Opening::Request,
            ..Self::default()
        };
        if opening == Opening::Greeting {
            decoder.awaited.push_back(Awaited::Greeting);
        }
        decoder
    }

    fn request(&mut self, packet: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        let sequence = packet.header[3];
        let is_continuation = mem::replace(&mut self.request_continues, packet.body_length == MAX_PACKET_BYTES);
        let mut operation = Operation::new(Protocol::Mysql, packet.start);
        let awaited = if mem::take(&mut self.awaits_handshake) {
            if packet.body_length == SSL_REQUEST_BYTES {
                return Err(UndecodedReason::Encrypted.into());
            }
            let capabilities = take_integer(&mut &packet.body[..], 4).unwrap_or(0);
            self.is_compressed = capabilities & (CLIENT_COMPRESS | CLIENT_ZSTD_COMPRESSION) != 0;
            operation.shape = Some("(login)".to_owned());
            Awaited::Authentication
        } else if is_continuation
            || self.is_uploading
            || (sequence != 0 && self.awaited.front() == Some(&Awaited::Authentication))
        {
            self.is_uploading &= packet.body_length > 0 || is_continuation;
            self.sequence = if self.awaited.is_empty() { 0 } else { sequence };
            queue.extend_request(packet.wire_bytes);
            return Ok(());
        } else if sequence != 0 {
            return Err(UndecodedReason::Malformed.into());
        } else {
            let Some(awaited) = self.command(packet, &mut operation)? else {
                return Ok(());
            };
            awaited
        };
        operation.request_bytes = packet.wire_bytes;
        queue.push(operation)?;
        self.awaited.push_back(awaited);
        Ok(())
    }

    /// Sets the shape of a command. Returns `None` if the command has no response.
    fn command(&mut self, packet: &Message, operation: &mut Operation) -> Result<Option<Awaited>, UndecodedReason> {
        let (command, mut body) = packet.body.split_first().ok_or_else(|| short_packet(packet))?;
        let fold = |text| sql::fold(text, Dialect::Mysql, packet.is_truncated());
        let named = |name: &str| Some(name.to_owned());
        let awaited;
        (operation.shape, awaited) = match *command {
            COM_QUIT | COM_STMT_SEND_LONG_DATA => return Ok(None),
            COM_STMT_CLOSE => {
                self.statements.set(little_endian(body), None);
                return Ok(None);
            }
            COM_QUERY if !packet.is_truncated() && skip_attributes(body) == Some(FEATURE_CHECK) => {
                (named(FEATURE_CHECK_SHAPE), Awaited::Result)
            }
            COM_QUERY => {
                let shape = skip_attributes(body).map(fold);
                operation.undecoded = shape.is_none().then(|| short_packet(packet));
                (shape, Awaited::Result)
            }
            COM_STMT_PREPARE => {
                let shape = fold(body);
                self.statements.set(LAST_STATEMENT, Some(shape.clone()));
                (Some(format!("{PREPARE_PREFIX}{shape}")), Awaited::Prepared)
            }
            COM_STMT_EXECUTE | COM_STMT_BULK_EXECUTE | COM_STMT_FETCH => {
                let shape = take_integer(&mut body, 4).and_then(|id| self.statements.get(id));
                operation.undecoded = shape.is_none().then_some(UndecodedReason::UnknownStatement);
                if *command == COM_STMT_FETCH {
                    (shape.map(|shape| format!("(fetch) {shape}")), Awaited::Rows)
                } else {
                    (shape, Awaited::Result)
                }
            }
            COM_CHANGE_USER => {
                self.statements = StatementCache::default();
                (named("(login)"), Awaited::Authentication)
            }
            COM_RESET_CONNECTION => {
                self.statements = StatementCache::default();
                (named("(reset connection)"), Awaited::Result)
            }
            COM_INIT_DB => (named("USE ?"), Awaited::Result),
            COM_PING => (named("(ping)"), Awaited::Result),
            COM_STMT_RESET => (named("(reset statement)"), Awaited::Result),
            COM_FIELD_LIST => (named("(field list)"), Awaited::Rows),
            COM_PROCESS_INFO => (named("SHOW PROCESSLIST"), Awaited::Result),
            COM_STATISTICS => (named("(statistics)"), Awaited::Single),
            COM_BINLOG_DUMP | COM_BINLOG_DUMP_GTID => (named("(replication)"), Awaited::Binlog),
            other @ ..=0x20 => (Some(format!("(command {other})")), Awaited::Single),
            _ => return Err(UndecodedReason::Malformed),
        };
        Ok(Some(awaited))
    }

    fn response(&mut self, packet: &Message, queue: &mut RequestQueue) -> Result<(), Interruption> {
        let is_continuation = mem::replace(&mut self.response_continues, packet.body_length == MAX_PACKET_BYTES);
        let sequence = packet.header[3];
        if mem::take(&mut self.allows_eof) && is_eof(packet) && sequence != 1 {
            return Ok(());
        }
        let error = match packet.body[..] {
            [0xff, low, high, ..] if !is_continuation => Some(u16::from_le_bytes([low, high])),
            [] | [0xff, ..] if !is_continuation => return Err(short_packet(packet).into()),
            _ => None,
        };
        let is_greeting = self
            .awaited
            .pop_front_if(|awaited| *awaited == Awaited::Greeting)
            .is_some();
        let Some(awaited) = self.awaited.front().copied().filter(|_| !is_greeting) else {
            let Some(code) = error.filter(|_| sequence != 1 || queue.doubt.is_none()) else {
                return if is_greeting {
                    Ok(())
                } else {
                    Err(Interruption::Mismatch)
                };
            };
            let shape = if is_greeting { "(login)" } else { "(session)" };
            queue.report_unsolicited(Protocol::Mysql, shape, &error_status(code), packet.start);
            return Ok(());
        };
        if sequence != self.sequence.wrapping_add(1)
            && awaited != Awaited::Authentication
            && (error.is_none() || queue.doubt.is_some())
        {
            return Err(Interruption::Mismatch);
        }
        self.sequence = sequence;
        let operation = queue.front()?;
        operation.response_bytes += packet.wire_bytes;
        let next = match error {
            // MariaDB sends progress reports as errors with this code.
            Some(u16::MAX) => Some(awaited),
            Some(code @ (1054 | 1064)) if operation.shape.as_deref() == Some(FEATURE_CHECK_SHAPE) => {
                (operation.outcome, operation.status) = (Outcome::Succeeded, Some(error_status(code)));
                None
            }
            Some(code) => {
                operation.fail(error_status(code));
                operation.rows = None;
                // A badly quoted value causes the first two. The last follows a pipelined prepare that failed.
                if let (1054 | 1064 | 1243, Some(shape)) = (code, &mut operation.shape) {
                    sql::cut_before_values(shape);
                }
                None
            }
            None if is_continuation => Some(awaited),
            None => self.advance(awaited, packet, operation)?,
        };
        if let Some(next) = next {
            self.awaited[0] = next;
            return Ok(());
        }
        self.awaited.pop_front();
        self.sequence = 0;
        queue.complete(packet.end);
        if self.is_compressed {
            Err(UndecodedReason::Compressed.into())
        } else {
            Ok(())
        }
    }

    /// Reads a packet that is no error. Returns the next state, or `None` at the end of the response.
    fn advance(
        &mut self,
        awaited: Awaited,
        packet: &Message,
        operation: &mut Operation,
    ) -> Result<Option<Awaited>, Interruption> {
        let short = short_packet(packet);
        let (first, mut rest) = packet.body.split_first().ok_or(short)?;
        let next_result = |status| (status & SERVER_MORE_RESULTS_EXIST != 0).then_some(Awaited::Result);
        Ok(match (awaited, *first) {
            (Awaited::Binlog, _) => return Err(Interruption::Stream),
            (Awaited::Single, _) | (Awaited::Authentication, 0) => None,
            (Awaited::Authentication, _) => Some(awaited),
            (Awaited::Result, 0) => {
                let (rows, status) = parse_ok(rest).ok_or(short)?;
                operation.add_rows(rows);
                next_result(status)
            }
            (Awaited::Result, 0xfb) => {
                self.is_uploading = true;
                Some(awaited)
            }
            (Awaited::Result, _) if packet.body_length <= 4 => {
                let mut body = &packet.body[..];
                let columns = take_length(&mut body).filter(|_| !packet.is_truncated()).ok_or(short)?;
                operation.add_rows(0);
                // A zero after the count means that the client has cached the definitions.
                Some(if body == [0] {
                    Awaited::FirstRow
                } else {
                    Awaited::Columns(columns)
                })
            }
            (Awaited::Columns(..=1), _) => Some(Awaited::FirstRow),
            (Awaited::Columns(count), _) => Some(Awaited::Columns(count - 1)),
            (Awaited::FirstRow | Awaited::Rows, _) if is_eof(packet) => {
                let status = little_endian(rest.get(2..4).ok_or(short)?);
                if awaited == Awaited::FirstRow && status & SERVER_STATUS_CURSOR_EXISTS == 0 {
                    Some(Awaited::Rows)
                } else {
                    next_result(status)
                }
            }
            (Awaited::FirstRow | Awaited::Rows, 0xfe) if packet.body_length < MAX_PACKET_BYTES => {
                next_result(parse_ok(rest).ok_or(short)?.1)
            }
            (Awaited::FirstRow | Awaited::Rows, _) => {
                operation.add_rows(1);
                Some(Awaited::Rows)
            }
            (Awaited::Prepared, 0) if matches!(packet.body_length, 12 | 13) => {
                let mut field = |width| take_integer(&mut rest, width).ok_or(short);
                let (id, definitions) = (field(4)?, field(2)? + field(2)?);
                let shape = operation
                    .shape
                    .as_ref()
                    .and_then(|shape| shape.strip_prefix(PREPARE_PREFIX));
                self.statements.set(id, shape.map(str::to_owned));
                let has_metadata = packet.body.get(12) != Some(&0);
                (definitions > 0 && has_metadata).then_some(Awaited::Definitions(definitions))
            }
            (Awaited::Definitions(_), _) if is_eof(packet) => Some(awaited),
            (Awaited::Definitions(..=1), _) => {
                self.allows_eof = true;
                None
            }
            (Awaited::Definitions(count), _) => Some(Awaited::Definitions(count - 1)),
            _ => return Err(Interruption::Mismatch),
        })
    }
}

/// Returns the affected rows and the status flags of an OK packet, given the bytes after its first.
fn parse_ok(mut body: &[u8]) -> Option<(u64, u64)> {
    let rows = take_length(&mut body)?;
    take_length(&mut body)?;
    Some((rows, take_integer(&mut body, 2)?))
}

fn is_eof(packet: &Message) -> bool {
    packet.body_length == EOF_BYTES && packet.body.first() == Some(&0xfe)
}

/// Returns the reason why a packet lacks a field.
fn short_packet(packet: &Message) -> UndecodedReason {
    if packet.is_truncated() {
        UndecodedReason::MissingBytes
    } else {
        UndecodedReason::Malformed
    }
}

fn next_packet(framer: &mut Framer, input: &mut Input<'_>, keep: usize) -> Result<Option<Message>, UndecodedReason> {
    framer.next(input, 4, &|header| {
        Some(BodySize {
            length: little_endian(&header[..3]),
            keep,
        })
    })
}

impl OrderedDecoder for MysqlDecoder {
    fn requests(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        while let Some(packet) = next_packet(&mut self.client, input, MAX_STATEMENT_BYTES)? {
            self.request(&packet, queue)?;
        }
        Ok(())
    }

    fn responses(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption> {
        while let Some(packet) = next_packet(&mut self.server, input, MAX_RESPONSE_BYTES)? {
            // A gap has hidden the end of the file, and so the number of its packets.
            if mem::take(&mut self.is_uploading) {
                self.sequence = packet.header[3].wrapping_sub(1);
            }
            self.response(&packet, queue)?;
        }
        Ok(())
    }

    fn restart(&mut self) {
        // The server does not reuse identifiers, so the others stay valid.
        self.statements.set(LAST_STATEMENT, None);
        *self = Self {
            statements: mem::take(&mut self.statements),
            ..Self::default()
        };
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.client.memory_bytes()
            + self.server.memory_bytes()
            + self.awaited.capacity() * size_of::<Awaited>()
            + self.statements.memory_bytes()
    }
}

/// Returns an error's number, with its name if it is common.
fn error_status(code: u16) -> String {
    let name = match code {
        1040 => "CON_COUNT_ERROR",
        1044 => "DBACCESS_DENIED_ERROR",
        1045 => "ACCESS_DENIED_ERROR",
        1048 => "BAD_NULL_ERROR",
        1049 => "BAD_DB_ERROR",
        1050 => "TABLE_EXISTS_ERROR",
        1054 => "BAD_FIELD_ERROR",
        1062 => "DUP_ENTRY",
        1064 => "PARSE_ERROR",
        1114 => "RECORD_FILE_FULL",
        1129 => "HOST_IS_BLOCKED",
        1130 => "HOST_NOT_PRIVILEGED",
        1142 => "TABLEACCESS_DENIED_ERROR",
        1146 => "NO_SUCH_TABLE",
        1153 => "NET_PACKET_TOO_LARGE",
        1203 => "TOO_MANY_USER_CONNECTIONS",
        1205 => "LOCK_WAIT_TIMEOUT",
        1213 => "LOCK_DEADLOCK",
        1226 => "USER_LIMIT_REACHED",
        1243 => "UNKNOWN_STMT_HANDLER",
        1290 => "OPTION_PREVENTS_STATEMENT",
        1317 => "QUERY_INTERRUPTED",
        1406 => "DATA_TOO_LONG",
        1451 => "ROW_IS_REFERENCED_2",
        1452 => "NO_REFERENCED_ROW_2",
        1927 => "CONNECTION_KILLED",
        1969 => "STATEMENT_TIMEOUT",
        3024 => "QUERY_TIMEOUT",
        _ => return code.to_string(),
    };
    format!("{code} ER_{name}")
}
