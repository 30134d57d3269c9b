//! The login and the text protocol of MySQL and MariaDB.

use crate::databases::{
    connection::{Connection, DatabaseError, MAX_VALUES, Result, lossy, take, take_string},
    row::Row,
};

/// LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH. LOCAL_FILES and MULTI_STATEMENTS are not offered.
const CAPABILITIES: u32 = 0x1 | 0x200 | 0x8000 | 0x8_0000;
const MAX_PACKET_BYTES: u32 = 1 << 24;
const UTF8MB4: u8 = 45;
const MAX_LOGIN_ROUNDS: usize = 4;
const COM_QUIT: u8 = 1;
const COM_INIT_DB: u8 = 2;
const COM_QUERY: u8 = 3;
const OK: u8 = 0;
/// NULL in a row. In place of a result it requests a local file.
const NULL: u8 = 0xfb;
/// The end of a list. During the login it requests another method.
const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;

pub(super) struct MySqlClient<'a> {
    connection: Connection<'a>,
    pub(super) version: String,
}

impl<'a> MySqlClient<'a> {
    /// Logs in without a password, as the `mysql` command does by default.
    pub(super) fn login(mut connection: Connection<'a>, user: &str) -> Result<Self> {
        let (_, greeting) = read_packet(&mut connection)?;
        let version = take_string(&mut greeting.strip_prefix(&[10]).ok_or(DatabaseError::InvalidReply)?)?;
        let response = [
            &CAPABILITIES.to_le_bytes()[..],
            &MAX_PACKET_BYTES.to_le_bytes(),
            &[UTF8MB4],
            &[0; 23],
            user.as_bytes(),
            b"\0\0mysql_native_password\0",
        ];
        connection.send(&packet(1, &response.concat()))?;
        for _ in 0..MAX_LOGIN_ROUNDS {
            let (sequence, reply) = read_packet(&mut connection)?;
            match reply.first() {
                Some(&OK) => return Ok(Self { connection, version }),
                Some(&EOF) => connection.send(&packet(sequence.wrapping_add(1), b""))?,
                _ => break,
            }
        }
        Err(DatabaseError::PasswordRequired)
    }

    pub(super) fn query(&mut self, sql: &'static str) -> Result<Vec<Row>> {
        self.command(COM_QUERY, sql)
    }

    /// Sets the value of `DATABASE()`. The name is not parsed as SQL.
    pub(super) fn use_database(&mut self, name: &str) -> Result<()> {
        self.command(COM_INIT_DB, name).map(drop)
    }

    fn command(&mut self, code: u8, argument: &str) -> Result<Vec<Row>> {
        self.connection
            .request(&packet(0, &[&[code], argument.as_bytes()].concat()), read_rows)
    }
}

impl Drop for MySqlClient<'_> {
    fn drop(&mut self) {
        // Otherwise the server logs an aborted connection.
        let _closed = self.connection.send(&packet(0, &[COM_QUIT]));
    }
}

fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..3], &[sequence], body].concat()
}

fn integer(bytes: &[u8]) -> usize {
    bytes.iter().rfold(0, |sum, it| sum << 8 | usize::from(*it))
}

/// Returns the sequence number and the body.
fn read_packet(connection: &mut Connection<'_>) -> Result<(u8, Vec<u8>)> {
    let header = connection.read(4)?;
    let body = connection.read(integer(&header[..3]))?;
    let Some(mut error) = body.strip_prefix(&[ERROR]) else {
        return Ok((header[3], body));
    };
    let code = integer(take(&mut error, 2)?).to_string();
    if error.starts_with(b"#") {
        take(&mut error, "#HY000".len())?;
    }
    Err(DatabaseError::Refused {
        code,
        message: lossy(error),
    })
}

fn take_value(body: &mut &[u8]) -> Result<Option<String>> {
    let length = match take(body, 1)?[0] {
        NULL => return Ok(None),
        0xfc => integer(take(body, 2)?),
        0xfd => integer(take(body, 3)?),
        EOF | ERROR => return Err(DatabaseError::InvalidReply),
        length => length.into(),
    };
    Ok(Some(lossy(take(body, length)?)))
}

/// Reads the first `width` values of each packet up to the end of a list.
fn read_list(connection: &mut Connection<'_>, width: usize) -> Result<Vec<Vec<Option<String>>>> {
    let mut list = Vec::new();
    while list.len() * width <= MAX_VALUES {
        let (_, body) = read_packet(connection)?;
        if body.first() == Some(&EOF) {
            return Ok(list);
        }
        let mut body = &body[..];
        list.push((0..width).map(|_| take_value(&mut body)).collect::<Result<_>>()?);
    }
    Err(DatabaseError::InvalidReply)
}

fn read_rows(connection: &mut Connection<'_>) -> Result<Vec<Row>> {
    let width = match read_packet(connection)?.1[..] {
        [OK, ..] => return Ok(Vec::new()),
        [width] if width < NULL => width.into(),
        _ => return Err(DatabaseError::InvalidReply),
    };
    // The name is the fifth value of a column's definition.
    let columns = read_list(connection, 5)?;
    let row = |values: Vec<Option<String>>| {
        columns
            .iter()
            .zip(values)
            .filter_map(|(column, value)| column[4].as_ref().zip(value))
            .collect()
    };
    Ok(read_list(connection, width)?.into_iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::connection::replay;

    #[test]
    fn rows_are_read_and_a_request_for_a_local_file_is_not_answered() {
        let replies: [&[u8]; 9] = [
            b"\x0a8.4.0\0",
            b"\0",
            b"\x01",
            b"\x03def\0\0\0\x01A",
            b"\xfe",
            b"\x012",
            b"\xfb",
            b"\xfe",
            b"\xfbdata.csv",
        ];
        let sent = replay(&replies.map(|it| packet(0, it)).concat(), |connection| {
            let mut client = MySqlClient::login(connection, "root").unwrap();
            assert_eq!(client.query("first").unwrap(), [Row::parse("a=2", ' '), Row::default()]);
            assert!(matches!(client.query("second"), Err(DatabaseError::InvalidReply)));
        });
        assert!(sent.ends_with(b"second\x01\0\0\0\x01"));
    }
}
