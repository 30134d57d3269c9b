//! Recognises a log by its name or its first lines. Any other file is refused, wherever it is.

const LOG_WORDS: [&str; 7] = ["log", "logs", "syslog", "stdout", "stderr", "jsonl", "ndjson"];
const ARCHIVE_SUFFIXES: [&str; 4] = [".bz2", ".gz", ".xz", ".zst"];
/// The names that system loggers, Exim and runit use in a directory of logs.
const CONVENTIONAL_NAMES: &str = "messages localmessages secure maillog mail mail.info mail.warn cron spooler debug warn \
    dmesg boot.msg firewall sulog xferlog errorlog mainlog rejectlog paniclog current access error";
/// The keys of the time in JSON logs.
const TIME_KEYS: [&str; 5] = ["\"time\":", "\"timestamp\":", "\"@timestamp\":", "\"ts\":", "\"t\":"];
/// The number of bytes at the start of a line in which its time is looked for.
const MAX_TIME_OFFSET: usize = 96;

fn is_log_word(word: &str) -> bool {
    LOG_WORDS.contains(&word)
}

/// Returns whether the name or a directory of an absolute path suggests a log.
#[must_use]
pub fn has_log_name(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let (directory, name) = path.rsplit_once('/').unwrap_or_default();
    name.split(|c: char| !c.is_ascii_alphabetic()).any(is_log_word)
        || name.ends_with(".out")
        || name.ends_with(".err")
        || directory.split('/').any(is_log_word)
}

pub(super) fn is_archive(path: &str) -> bool {
    ARCHIVE_SUFFIXES.iter().any(|suffix| path.ends_with(suffix))
}

/// Returns whether a log may be at a resolved path. A directory's path ends with a slash.
pub(super) fn is_log_location(path: &str) -> bool {
    let name = path.rfind('/').map_or(path, |slash| &path[slash..]);
    let mut below_log_directory = path.rsplit('/').take_while(|part| !is_log_word(part));
    let is_in_log_directory = has_log_name(path) && !below_log_directory.any(|part| part.starts_with('.'));
    (has_log_name(name) || is_in_log_directory)
        && !path.starts_with("/etc/")
        // sudo's recordings of terminals contain typed passwords.
        && !path.contains("/sudo-io/")
}

/// Removes what rotation and compression append to a name.
fn without_rotation(mut name: &str) -> &str {
    loop {
        name = name.trim_end_matches(|c: char| c.is_ascii_digit() || ".-_:".contains(c));
        let mut suffixes = ARCHIVE_SUFFIXES.iter().chain(&[".old", ".bak", ".txt", " (deleted)"]);
        match suffixes.find_map(|suffix| name.strip_suffix(suffix)) {
            Some(rest) => name = rest,
            None => return name,
        }
    }
}

/// Returns whether a resolved path alone shows that a file is a log.
pub(super) fn is_log_path(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let name = without_rotation(&name);
    let is_named = name.rsplit(['.', '-', '_']).next().is_some_and(is_log_word)
        || matches!(name.rsplit_once('.'), Some((_, "out" | "err")))
        || CONVENTIONAL_NAMES.split(' ').any(|known| known == name);
    is_named && is_log_location(path)
}

/// Returns whether the first line of a text has a time, and most of the lines that are not indented.
pub(super) fn has_log_lines(head: &[u8]) -> bool {
    let text = String::from_utf8_lossy(head);
    let complete = text.rsplit_once('\n').map_or(&*text, |(complete, _)| complete);
    let entries = complete
        .lines()
        .filter(|line| line.starts_with(|c: char| !c.is_whitespace()));
    let timed = Vec::from_iter(entries.map(has_time));
    timed.first() == Some(&true) && timed.iter().filter(|is_timed| **is_timed).count() * 2 > timed.len()
}

fn has_time(line: &str) -> bool {
    if line.starts_with('{') {
        return TIME_KEYS.iter().any(|key| line.contains(key));
    }
    let shape = |byte: u8| if byte.is_ascii_digit() { b'0' } else { byte };
    let start = Vec::from_iter(line.bytes().take(MAX_TIME_OFFSET).map(shape));
    line.starts_with(|c: char| c.is_ascii_alphanumeric() || "[<:".contains(c))
        && start.windows(8).any(|window| window == b"00:00:00")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_recognised_by_their_path() {
        let logs = "/var/log/messages /var/log/secure-20260101.gz /srv/app.log.2.gz /srv/nohup.out /var/log/Xorg.0.log.old \
                    /var/lib/docker/containers/ab/ab-json.log /root/.local/state/app.log /root/.pm2/logs/web-out.log \
                    /opt/tomcat/logs/localhost_access_log.2026-01-01.txt /var/log/pods/a/b/0.log.20260101-101010";
        for path in logs.split(' ') {
            assert!(is_log_path(path), "{path}");
        }
        let others = "/etc/shadow /etc/log/a.log /srv/log.yaml /srv/catalog /home/logs/.ssh/id_rsa /srv/logs/.env \
                      /var/log/sudo-io/00/00/01/log /srv/logs/my.cnf /srv/syslog.key.old /srv/logs/id_rsa /srv/secure \
                      /srv/logs/dump.sql.gz /srv/logs/passwords.txt /srv/log-shipper.json /srv/syslog.PEM.1";
        for path in others.split(' ') {
            assert!(!is_log_path(path), "{path}");
        }
        assert!(is_log_location("/var/log/nginx/") && is_log_location("/srv/logs/"));
        assert!(!is_log_location("/root/") && !is_log_location("/var/log/sudo-io/"));
    }

    #[test]
    fn logs_are_recognised_by_their_lines() {
        for (text, is_log) in [
            ("Mar  4 10:00:00 web app: started\n", true),
            ("[2026/03/04 10:00:00.1, 0] smbd\n  started\n  ready\n[2026/", true),
            ("{\"ts\":1772618400,\"msg\":\"started\"}\n", true),
            ("", false),
            ("# written at 10:00:00\n  password=x\n", false),
            ("created=2026-03-04T10:00:00Z\npassword=x\n", false),
            ("{\"token\":\"x\",\"expiry\":\"2026-03-04T10:00:00Z\"}\n", false),
        ] {
            assert_eq!(has_log_lines(text.as_bytes()), is_log, "{text}");
        }
    }
}
