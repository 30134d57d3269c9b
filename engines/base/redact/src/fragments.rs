//! Finds the secrets in a line that a container runtime or the journal has split into several records.

use std::collections::HashMap;

use memchr::memmem;

use crate::{Redactor, Span, clip, continuations, scan::Text};

/// The least length at which a runtime splits a line. That is conmon's; Docker and containerd split at 16 KiB.
const MIN_SPLIT_BYTES: usize = 8000;
/// The end of an unfinished line that may be the start of a secret.
const MAX_OPEN_WORD_BYTES: usize = 256;
/// The longest timestamp of a CRI record, with its blank.
const MAX_TIMESTAMP_BYTES: usize = 40;

/// The part of a program's line that one record holds.
pub(crate) struct Fragment<'a> {
    /// The span in the record, with any JSON escapes and without the line ending.
    pub(crate) text: Span,
    /// The stream or container. The records of others may come between two fragments.
    writer: &'a [u8],
    is_partial: bool,
}

/// Returns the inside of the JSON string that follows `prefix`, which ends with the opening quote.
fn string_after(line: &[u8], prefix: &str) -> Option<Span> {
    let start = memmem::find(line, prefix.as_bytes())? + prefix.len();
    let mut at = start;
    loop {
        at += memchr::memchr2(b'"', b'\\', line.get(at..)?)?;
        if line[at] == b'"' {
            return Some(start..at);
        }
        at += 2;
    }
}

fn cri(line: &[u8]) -> Option<Fragment<'_>> {
    let text = Text(line);
    let stream = memchr::memchr(b' ', text.until(MAX_TIMESTAMP_BYTES).0)? + 1;
    let tag = stream + "stdout ".len();
    let is_stream = text.has(stream, "stdout ") || text.has(stream, "stderr ");
    (is_stream && matches!(text.at(tag), b'F' | b'P')).then(|| Fragment {
        text: line.len().min(text.skip(tag, |byte| byte != b' ') + 1)..line.len(),
        writer: &line[stream..tag],
        is_partial: text.at(tag) == b'P',
    })
}

fn docker(line: &[u8]) -> Option<Fragment<'_>> {
    let log = string_after(line, r#""log":""#)?;
    let backslashes = |end: usize| end - Text(line).skip_back(end, |byte| byte == b'\\');
    let is_whole = line[..log.end].ends_with(b"n") && backslashes(log.end - 1) % 2 == 1;
    Some(Fragment {
        text: log.start..log.end - if is_whole { r"\n".len() } else { 0 },
        writer: &line[string_after(line, r#""stream":""#)?],
        is_partial: !is_whole,
    })
}

fn journal(line: &[u8]) -> Option<Fragment<'_>> {
    let marks = [r#""CONTAINER_PARTIAL_MESSAGE":"true""#, r#""_LINE_BREAK":"line-max""#];
    let text = string_after(line, r#""MESSAGE":""#)?;
    let writer = string_after(line, r#""CONTAINER_ID":""#).or_else(|| string_after(line, r#""_PID":""#))?;
    Some(Fragment {
        text,
        writer: &line[writer],
        is_partial: marks.iter().any(|mark| memmem::find(line, mark.as_bytes()).is_some()),
    })
}

/// Parses a line of the CRI format, of Docker's json-file driver or of `journalctl -o json`.
pub(crate) fn fragment(line: &[u8]) -> Option<Fragment<'_>> {
    match line.first()? {
        b'0'..=b'9' => cri(line),
        b'{' => docker(line).or_else(|| journal(line)),
        _ => None,
    }
}

/// Returns the span of a line that the program wrote, which is all of it unless it is a container runtime's record.
pub(crate) fn payload(line: &[u8]) -> Span {
    fragment(line).map_or(0..line.len(), |fragment| fragment.text)
}

/// Returns whether a line may hold only a part of what a program wrote: it is a container runtime's record, or starts
/// like the rest of an SQL statement.
#[must_use]
pub fn may_be_fragment(line: &[u8]) -> bool {
    fragment(line).is_some() || continuations::may_continue(line)
}

/// Returns the secrets of the split lines and statements in a text. The spans are unsorted.
pub(crate) fn find(bytes: &[u8], redactor: &Redactor) -> Vec<Span> {
    let (text, mut found) = (Text(bytes), Vec::new());
    let mut open = HashMap::<&[u8], Vec<Span>>::new();
    let mut payloads = Vec::new();
    for line in text.lines(0) {
        let Some(fragment) = fragment(text.get(&line)) else {
            payloads.push(line);
            continue;
        };
        let part = line.start + fragment.text.start..line.start + fragment.text.end;
        payloads.push(part.clone());
        if fragment.is_partial {
            open.entry(fragment.writer).or_default().push(part);
        } else if let Some(mut parts) = open.remove(fragment.writer) {
            parts.push(part);
            find_in_parts(text, &parts, redactor, &mut found);
        }
    }
    continuations::find(text, payloads.into_iter(), &mut found);
    for parts in open.values() {
        find_in_parts(text, parts, redactor, &mut found);
        // Only the missing rest may show that the last word is a secret, as the `@` after a URL's password does.
        if let Some(last) = parts.last().filter(|last| last.len() >= MIN_SPLIT_BYTES) {
            let start = text.skip_back(last.end, |byte| byte > b' ' && byte != b'"');
            found.push(start.max(last.end - MAX_OPEN_WORD_BYTES)..last.end);
        }
    }
    found
}

fn find_in_parts(text: Text<'_>, parts: &[Span], redactor: &Redactor, found: &mut Vec<Span>) {
    let joined = Vec::from_iter(parts.iter().map(|part| text.get(part))).concat();
    let (secrets, mut at) = (redactor.find(&joined), 0);
    for part in parts {
        found.extend(clip(&secrets, at..at + part.len()).map(|span| part.start + span.start..part.start + span.end));
        at += part.len();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use crate::{RedactingWriter, Redactor};

    const RECORDS: [[&str; 2]; 3] = [
        [
            "2027-01-05T10:00:00Z stdout P TEXT\n",
            "2027-01-05T10:00:00Z stdout F TEXT\n",
        ],
        [
            "{\"log\":\"TEXT\",\"stream\":\"stdout\"}\n",
            "{\"log\":\"TEXT\\n\",\"stream\":\"stdout\"}\n",
        ],
        [
            "{\"MESSAGE\":\"TEXT\",\"CONTAINER_ID\":\"stdout\",\"CONTAINER_PARTIAL_MESSAGE\":\"true\"}\n",
            "{\"MESSAGE\":\"TEXT\",\"CONTAINER_ID\":\"stdout\"}\n",
        ],
    ];

    fn redact(writes: &[String]) -> String {
        let mut out = Vec::new();
        let mut writer = RedactingWriter::new(&mut out, Redactor::default());
        for text in writes {
            writer.write_all(text.as_bytes()).unwrap();
            writer.flush().unwrap();
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_secret_is_redacted_wherever_its_line_is_split() {
        let padding = "a b ".repeat(4096);
        for [partial, whole] in RECORDS {
            for line in ["password=QZQZQZQZ failed", "redis://app:QZQZQZQZ@db failed"] {
                for cut in 1..line.len() - " failed".len() {
                    let records = [
                        partial.replace("TEXT", &format!("{padding}{}", &line[..cut])),
                        whole.replace("stdout", "stderr").replace("TEXT", "between"),
                        whole.replace("TEXT", &line[cut..]),
                    ];
                    for out in [redact(&records), redact(&[records.concat()])] {
                        let out = out.replace(&padding, "").replace("00Z", "");
                        assert!(!out.contains(['Q', 'Z']), "{out}");
                        assert!(out.contains("between") && out.contains("failed"), "{out}");
                    }
                }
            }
        }
    }
}
