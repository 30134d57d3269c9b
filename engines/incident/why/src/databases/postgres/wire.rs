//! The login and the simple query of PostgreSQL's protocol 3.0.

use crate::databases::{
    connection::{Connection, DatabaseError, MAX_VALUES, Result, lossy, take, take_string},
    row::Row,
};

const NULL_LENGTH: usize = 0xffff_ffff;
/// The bytes that follow a column's name in its description.
const COLUMN_TYPE_BYTES: usize = 18;

pub(super) struct PostgresClient<'a>(Connection<'a>);

impl<'a> PostgresClient<'a> {
    pub(super) fn login(mut connection: Connection<'a>, parameters: &[(&str, &str)]) -> Result<Self> {
        let mut body = String::from("\0\x03\0\0application_name\0qd why\0");
        for (name, value) in parameters {
            if value.contains('\0') {
                return Err(DatabaseError::InvalidReply);
            }
            body += &format!("{name}\0{value}\0");
        }
        connection.send(&message(b"", &body))?;
        read_rows(&mut connection)?;
        Ok(Self(connection))
    }

    /// Runs a query in a read-only transaction. The session's default stays, since it is one of the things to check.
    pub(super) fn select(&mut self, sql: &'static str) -> Result<Vec<Row>> {
        self.0
            .request(&message(b"Q", &format!("SET TRANSACTION READ ONLY; {sql}")), read_rows)
    }

    /// Runs a `SHOW` command of PgBouncer's console.
    pub(super) fn show(&mut self, subject: &'static str) -> Result<Vec<Row>> {
        self.0.request(&message(b"Q", &format!("SHOW {subject}")), read_rows)
    }
}

impl Drop for PostgresClient<'_> {
    fn drop(&mut self) {
        let _closed = self.0.send(b"X\0\0\0\x04");
    }
}

fn message(kind: &[u8], body: &str) -> Vec<u8> {
    [kind, &(body.len() as u32 + 5).to_be_bytes(), body.as_bytes(), b"\0"].concat()
}

fn integer(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |sum, it| sum << 8 | usize::from(*it))
}

/// Reads messages until the server is ready for the next query.
fn read_rows(connection: &mut Connection<'_>) -> Result<Vec<Row>> {
    let (mut names, mut rows, mut error) = (Vec::new(), Vec::new(), None);
    while (rows.len() + 1) * (names.len() + 1) <= MAX_VALUES {
        // The server closes the connection after a fatal error.
        let header = connection.read(5).map_err(|closed| error.take().unwrap_or(closed))?;
        let body = connection.read(
            integer(&header[1..])
                .checked_sub(4)
                .ok_or(DatabaseError::InvalidReply)?,
        )?;
        let body = &mut &body[..];
        match header[0] {
            b'R' if integer(take(body, 4)?) != 0 => return Err(DatabaseError::PasswordRequired),
            b'T' => {
                for _ in 0..integer(take(body, 2)?) {
                    names.push(take_string(body)?);
                    take(body, COLUMN_TYPE_BYTES)?;
                }
            }
            b'D' => {
                let mut cells = Vec::new();
                for name in names.iter().take(integer(take(body, 2)?)) {
                    let length = integer(take(body, 4)?);
                    if length != NULL_LENGTH {
                        cells.push((name, lossy(take(body, length)?)));
                    }
                }
                rows.push(Row::from_iter(cells));
            }
            b'E' => {
                let field = |tag: &[u8]| {
                    lossy(
                        body.split(|it| *it == 0)
                            .find_map(|it| it.strip_prefix(tag))
                            .unwrap_or_default(),
                    )
                };
                error = Some(DatabaseError::Refused {
                    code: field(b"C"),
                    message: field(b"M"),
                });
            }
            b'Z' => return error.map_or(Ok(rows), Err),
            _ => {}
        }
    }
    Err(DatabaseError::InvalidReply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::databases::connection::replay;

    #[test]
    fn failed_login_sends_only_the_startup_message() {
        for (reply, expected) in [
            (&b"R\0\0\0\x08\0\0\0\x03"[..], "requires a password"),
            (
                &message(b"E", "SFATAL\0C53300\0Mtoo many clients\0"),
                "too many clients",
            ),
            (b"D\x7f\0\0\0", "oversized"),
            (b"T\0\0\0\x07\0\x01a", "invalid"),
        ] {
            let sent = replay(reply, |it| {
                assert!(
                    PostgresClient::login(it, &[])
                        .err()
                        .unwrap()
                        .to_string()
                        .contains(expected)
                )
            });
            assert_eq!(integer(&sent[..4]), sent.len());
        }
    }
}
