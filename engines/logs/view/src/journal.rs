//! Converts systemd journal entries from JSON to RFC 5424 lines.

use qd_core::Timestamp;
use qd_logs_entry::internal::stated_level;
use qd_logs_source::journal::field_text;
use serde_json::{Map, Value};

/// The syslog priority of each level.
const PRIORITIES: [i64; 6] = [7, 7, 6, 4, 3, 2];

/// Converts the output of `journalctl --output=json` to the text of a `journal://` source. An invalid line is kept.
pub fn journal_text(json: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    for line in json.split_inclusive(|byte| *byte == b'\n') {
        match serde_json::from_slice(line) {
            Ok(entry) => text.extend_from_slice(to_syslog(&entry).as_bytes()),
            Err(_) => text.extend_from_slice(line.trim_ascii_end()),
        }
        text.push(b'\n');
    }
    text
}

fn to_syslog(entry: &Map<String, Value>) -> String {
    let get = |names: &[&str]| {
        let found = names.iter().find_map(|name| entry.get(*name));
        found.and_then(field_text).filter(|text| !text.is_empty())
    };
    let number = |name: &str| get(&[name]).and_then(|t| t.parse::<i64>().ok());
    // Header fields must not contain whitespace.
    let word = |names: &[&str]| match get(names) {
        Some(text) => text.replace(|c: char| c.is_whitespace() || c.is_control(), "_"),
        None => "-".to_owned(),
    };
    let priority = number("PRIORITY").filter(|p| (0..8).contains(p)).unwrap_or(6);
    let message = get(&["MESSAGE"]).unwrap_or_default();
    let stated = stated_level(&message, get(&["_TRANSPORT"]).as_deref());
    let priority = stated.map_or(priority, |level| PRIORITIES[usize::from(level)]);
    let facility = number("SYSLOG_FACILITY").filter(|f| (0..24).contains(f)).unwrap_or(3);
    let micros = number("_SOURCE_REALTIME_TIMESTAMP").or_else(|| number("__REALTIME_TIMESTAMP"));
    let at = micros.map_or_else(|| "-".to_owned(), |m| Timestamp(m.saturating_mul(1000)).to_string());
    let unit = get(&["_SYSTEMD_UNIT", "UNIT", "_SYSTEMD_USER_UNIT", "USER_UNIT"]).map_or_else(
        || "-".to_owned(),
        |unit| {
            let unit = unit.replace('\\', r"\\").replace('"', "\\\"").replace(']', r"\]");
            format!("[journal unit=\"{unit}\"]")
        },
    );
    format!(
        "<{}>1 {at} {} {} {} - {unit} {}",
        facility * 8 + priority,
        word(&["_HOSTNAME"]),
        word(&["SYSLOG_IDENTIFIER", "_COMM"]),
        word(&["_PID", "SYSLOG_PID"]),
        message.trim_end_matches('\n')
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        String::from_utf8(journal_text(text.as_bytes())).unwrap()
    }

    #[test]
    fn entries_are_lines_of_syslog() {
        let entry = concat!(
            r#"{"__REALTIME_TIMESTAMP":"1793534400123456","_HOSTNAME":"web-3","SYSLOG_IDENTIFIER":"my app","_PID":"812","#,
            r#""PRIORITY":"3","SYSLOG_FACILITY":"1","_SYSTEMD_UNIT":"nginx.service","MESSAGE":"it\nfailed"}"#,
            "\n"
        );
        let line = read(entry);
        assert!(line.starts_with("<11>1 2026-11-01T"), "{line}");
        assert!(
            line.ends_with(" web-3 my_app 812 - [journal unit=\"nginx.service\"] it\nfailed\n"),
            "{line}"
        );
    }

    #[test]
    fn own_level_overrides_the_priority_of_standard_output_only() {
        let entry = |transport| {
            read(&format!(
                r#"{{"PRIORITY":"6","_TRANSPORT":"{transport}","MESSAGE":"ERROR x"}}"#
            ))
        };
        assert!(entry("stdout").starts_with("<27>"));
        assert!(entry("syslog").starts_with("<30>"));
    }

    #[test]
    fn what_is_odd_is_passed_on() {
        assert_eq!(read("no JSON\n"), "no JSON\n");
        assert_eq!(read("{}\n"), "<30>1 - - - - - - \n");
        assert!(read("{\"MESSAGE\":[104,105,255]}\n").ends_with(" hi\u{fffd}\n"));
        assert!(read("{\"MESSAGE\":null,\"_PID\":7}").contains(" 7 - - \n"));
        let long = format!(
            "{{\"MESSAGE\":\"{}\"}}\n{{\"MESSAGE\":\"after\"}}\n",
            "x".repeat(5 << 20)
        );
        assert!(read(&long).ends_with(" after\n"));
    }
}
