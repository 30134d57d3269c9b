//! A version-independent control protocol: one request line, one response line. The format never changes, so a new
//! build can address a server of any release.
//!
//! | Request | Response |
//! | --- | --- |
//! | `QD! who` | `ok PID PROTOCOL BUILD`, plus `refused` if the last upgrade's build failed to start |
//! | `QD! upgrade FORM PATH` | `ok`, then the server at `PATH` takes over; FORM is its checkpoint format, or `-` |
//! | `QD! force upgrade FORM PATH` | the same, even if panes would lose state |
//! | `QD! losses` | `ok` and what the last upgrade lost |
//!
//! An unknown or failed request gets `no` and a message. The server sends its handshake first, as on every connection.

const PREFIX: &[u8] = b"QD! ";
const FORCE: &str = "force ";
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
        /// Whether to upgrade even if panes would lose state.
        is_forced: bool,
    },
    /// List what the last upgrade has lost.
    Losses,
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
        let line = String::from_utf8_lossy(buf.get(n..end).unwrap_or_default());
        Some(Some((Self::from_text(&line), end + 1)))
    }

    /// Parses a request without its prefix and newline.
    fn from_text(text: &str) -> Self {
        let forced = text.strip_prefix(FORCE);
        let mut words = forced.unwrap_or(text).splitn(3, ' ');
        match (words.next(), words.next(), words.next()) {
            (Some("who"), None, None) => Self::Who,
            (Some("losses"), None, None) => Self::Losses,
            (Some("upgrade"), Some(form), Some(exe)) => Self::Upgrade {
                form: form.parse().ok(),
                exe: exe.to_owned(),
                is_forced: forced.is_some(),
            },
            _ => Self::Unknown(text.to_owned()),
        }
    }

    /// Formats the request as a line.
    #[must_use]
    pub fn to_line(&self) -> String {
        match self {
            Self::Who => "QD! who\n".to_owned(),
            Self::Losses => "QD! losses\n".to_owned(),
            Self::Upgrade { form, exe, is_forced } => {
                let force = if *is_forced { FORCE } else { "" };
                let form = form.map_or_else(|| "-".to_owned(), |f| f.to_string());
                format!("QD! {force}upgrade {form} {exe}\n")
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
                is_forced: true,
            },
            Control::Upgrade {
                form: None,
                exe: "/qd".to_owned(),
                is_forced: false,
            },
            Control::Losses,
            Control::Unknown("dance".to_owned()),
        ];
        for c in all {
            let line = c.to_line();
            for cut in 0..line.len() {
                assert_eq!(Control::parse(&line.as_bytes()[..cut]), Some(None), "{line}: {cut}");
            }
            assert_eq!(Control::parse(line.as_bytes()), Some(Some((c, line.len()))));
        }
        assert_eq!(Control::parse(&crate::Hello::ours().to_bytes()), None);
        assert_eq!(Control::parse(&[PREFIX, &[b'x'; LINE_MAX]].concat()), None, "too long");
    }

    #[test]
    fn requests_keep_the_text_that_running_servers_read() {
        let upgrade = |is_forced| Control::Upgrade {
            form: Some(3),
            exe: "/qd".to_owned(),
            is_forced,
        };
        assert_eq!(upgrade(false).to_line(), "QD! upgrade 3 /qd\n");
        assert_eq!(upgrade(true).to_line(), "QD! force upgrade 3 /qd\n");
        assert_eq!(Control::Losses.to_line(), "QD! losses\n");
    }
}
