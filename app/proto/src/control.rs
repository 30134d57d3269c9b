//! A version-independent control protocol: one request line, one response line. The format never changes, so a new
//! build can take over from any old one.
//!
//! | Request | Response |
//! | --- | --- |
//! | `QD! who` | `ok PID PROTOCOL BUILD`, plus `refused` if the last upgrade's build failed to start |
//! | `QD! upgrade FORM PATH` | `ok`, then the server at `PATH` takes over; FORM is its checkpoint format, or `-` |
//! | `QD! force upgrade FORM PATH` | the same, even if panes would lose state (not in the first release) |
//! | `QD! losses` | `ok` and what the last upgrade lost (not in the first release) |
//!
//! An unknown or failed request gets `no` and a message. The server sends its handshake first, as on every connection.

const PREFIX: &[u8] = b"QD! ";
/// Maximum length of a request, in bytes.
const LINE_MAX: usize = 8192;

/// A control request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Control {
    /// Identify the server.
    Who,
    /// Hand the session over to another executable.
    Upgrade {
        /// The checkpoint format that it reads, if known.
        form: Option<u8>,
        /// Path of the executable.
        exe: String,
    },
    /// Any other request line.
    Unknown(String),
}

impl Control {
    /// Parses a request at the start of `buf` and returns it with its length. Returns `None` if the bytes are not a
    /// control request, and `Some(None)` if the line is incomplete.
    #[must_use]
    pub fn parse(buf: &[u8]) -> Option<Option<(Self, usize)>> {
        let n = buf.len().min(PREFIX.len());
        if buf[..n] != PREFIX[..n] {
            return None;
        }
        if n < PREFIX.len() {
            return Some(None);
        }
        let Some(end) = buf.iter().position(|b| *b == b'\n') else {
            return (buf.len() <= LINE_MAX).then_some(None);
        };
        let line = String::from_utf8_lossy(buf.get(n..end).unwrap_or_default()).into_owned();
        let mut words = line.splitn(3, ' ');
        let asked = match (words.next(), words.next(), words.next()) {
            (Some("who"), None, None) => Self::Who,
            (Some("upgrade"), Some(form), Some(exe)) => Self::Upgrade {
                form: form.parse().ok(),
                exe: exe.to_owned(),
            },
            _ => Self::Unknown(line),
        };
        Some(Some((asked, end + 1)))
    }

    /// Returns the request for what the last upgrade has lost.
    #[must_use]
    pub fn losses() -> Self {
        Self::Unknown("losses".to_owned())
    }

    /// Returns this request with the prefix `force`.
    #[must_use]
    pub fn forced(&self) -> Self {
        Self::Unknown(format!(
            "force {}",
            self.to_line()[PREFIX.len()..].trim_end_matches('\n')
        ))
    }

    /// Returns the request inside one that is [`Control::forced`].
    #[must_use]
    pub fn unforced(&self) -> Option<Self> {
        let Self::Unknown(line) = self else { return None };
        Some(Self::parse(format!("QD! {}\n", line.strip_prefix("force ")?).as_bytes())??.0)
    }

    /// Formats the request as a line.
    #[must_use]
    pub fn to_line(&self) -> String {
        match self {
            Self::Who => "QD! who\n".to_owned(),
            Self::Upgrade { form, exe } => {
                let form = form.map_or_else(|| "-".to_owned(), |f| f.to_string());
                format!("QD! upgrade {form} {exe}\n")
            }
            Self::Unknown(line) => format!("QD! {line}\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_read_back_at_any_cut_and_greetings_are_none() {
        let all = [
            Control::Who,
            Control::Upgrade {
                form: Some(2),
                exe: "/a b/qd".to_owned(),
            },
            Control::Upgrade {
                form: None,
                exe: "/qd".to_owned(),
            },
            Control::Unknown("dance".to_owned()),
        ];
        for c in all {
            let line = c.to_line();
            assert_eq!((c.unforced(), c.forced().unforced()), (None, Some(c.clone())));
            for cut in 0..line.len() {
                assert_eq!(Control::parse(&line.as_bytes()[..cut]), Some(None), "{line}: {cut}");
            }
            assert_eq!(Control::parse(line.as_bytes()), Some(Some((c, line.len()))));
        }
        assert_eq!(Control::parse(&crate::Hello::ours().to_bytes()), None);
        assert_eq!(Control::parse(&[PREFIX, &[b'x'; LINE_MAX]].concat()), None, "too long");
    }
}
