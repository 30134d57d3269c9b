//! The short form of the journal's lines.
//!
//! The engine stores them in the format of RFC 5424, whose header alone can fill a narrow pane.

/// Returns `PROGRAM[PID]: ` and the message, as `journalctl` prints them. Returns `None` for a line without a header.
pub(super) fn short_parts(line: &str) -> Option<(String, &str)> {
    let words = Vec::from_iter(line.splitn(7, ' '));
    let [version, _time, _host, program, pid, "-", rest] = words[..] else {
        return None;
    };
    version.strip_prefix('<')?.strip_suffix(">1")?;
    let message = match rest.strip_prefix("[journal ") {
        Some(data) => data.split_once("\"] ")?.1,
        None => rest.strip_prefix("- ")?,
    };
    let origin = match (program, pid) {
        ("-", "-") => String::new(),
        (_, "-") => format!("{program}: "),
        _ => format!("{program}[{pid}]: "),
    };
    Some((origin, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_header_is_shortened() {
        for (line, expected) in [
            (
                r#"<27>1 T web shop 32 - [journal unit="a\"\] b"] ["x"] y"#,
                r#"shop[32]: ["x"] y"#,
            ),
            ("<6>1 T web kernel - - - - a  b", "kernel: - a  b"),
            ("<30>1 - - - - - - ", ""),
        ] {
            let (origin, message) = short_parts(line).unwrap();
            assert_eq!(origin + message, expected);
        }
        for line in ["  at main.py line 3 - - x", "a b c d e - - f", "<30>1 T web"] {
            assert_eq!(short_parts(line), None, "{line}");
        }
    }
}
