//! What any build can ask of any other's server: one line of text, and one in answer. Its layout never changes, so that a
//! new build can take over from an old one whatever became of the messages in between.
//!
//! | asked | answered |
//! | --- | --- |
//! | `QD! who` | `ok PID PROTOCOL BUILD`, and `refused` when the last build that was to take over did not begin |
//! | `QD! upgrade FORM PATH` | `ok`, and then the server of `PATH` takes over; FORM is that of its checkpoints, or `-` |
//! | `QD! force upgrade FORM PATH` | the same, even if panes would lose something (not in the first release) |
//! | `QD! losses` | `ok` and what the last upgrade has lost (not in the first release) |
//!
//! Anything else, or what cannot be done, is answered with `no` and a sentence. The server's greeting comes first, as on
//! every connection.

const BEGIN: &[u8] = b"QD! ";
/// More than any line has.
const LINE_MAX: usize = 8192;

/// What is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Control {
    /// Who serves the session.
    Who,
    /// Let the program at a path take over.
    Upgrade {
        /// The form of checkpoints that it reads, where that is known.
        form: Option<u8>,
        /// The program.
        exe: String,
    },
    /// Something that this build does not know.
    Unknown(String),
}

impl Control {
    /// Reads a question from the front of a connection's bytes, with its length. `None` when they are something else;
    /// `Some(None)` while the line is not whole.
    #[must_use]
    pub fn parse(buf: &[u8]) -> Option<Option<(Self, usize)>> {
        let n = buf.len().min(BEGIN.len());
        if buf[..n] != BEGIN[..n] {
            return None;
        }
        if n < BEGIN.len() {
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
            self.to_line()[BEGIN.len()..].trim_end_matches('\n')
        ))
    }

    /// Returns the request inside one that is [`Control::forced`].
    #[must_use]
    pub fn unforced(&self) -> Option<Self> {
        let Self::Unknown(line) = self else { return None };
        Some(Self::parse(format!("QD! {}\n", line.strip_prefix("force ")?).as_bytes())??.0)
    }

    /// The line that asks this.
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
        assert_eq!(Control::parse(&[BEGIN, &[b'x'; LINE_MAX]].concat()), None, "too long");
    }
}
