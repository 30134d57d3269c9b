//! Recognises logs by their names.

/// The suffixes of files that databases call logs, and of other files that hold no text.
const BINARY_SUFFIXES: [&str; 12] = [
    ".journal", ".wal", "-wal", "-shm", ".db", ".sqlite", ".lock", ".pid", ".idx", ".index", ".gz", ".zst",
];

/// Returns whether an absolute path looks like that of a text log.
#[must_use]
pub fn is_log_name(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let (_, name) = path.rsplit_once('/').unwrap_or_default();
    // LevelDB and RocksDB name their write-ahead logs like `000012.log`.
    let is_numbered = name
        .strip_suffix(".log")
        .is_some_and(|stem| stem.len() >= 6 && stem.starts_with("00") && stem.parse::<u64>().is_ok());
    // Those of `qd kv` are like `raft-9.log`.
    let segment = name.strip_prefix("raft-").and_then(|rest| rest.strip_suffix(".log"));
    let is_numbered = is_numbered || segment.is_some_and(|index| index.parse::<u64>().is_ok());
    let is_binary = (BINARY_SUFFIXES.iter()).any(|suffix| name.trim_end_matches('~').ends_with(suffix));
    qd_root::has_log_name(&path) && !is_numbered && !is_binary && !path.starts_with("/memfd:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_names_are_distinguished_from_data_files() {
        for path in [
            "/var/log/nginx/access.log",
            "/var/log/messages",
            "/srv/app/error_log",
            "/srv/nohup.out",
            "/db/LOG",
            "/a/app.log.1",
            "/a/20240101.log",
        ] {
            assert!(is_log_name(path), "{path}");
        }
        for path in [
            "/db/000012.log",
            "/kv/1/raft-9.log",
            "/var/log/journal/x/system.journal",
            "/srv/catalog.txt",
            "/db/ib_logfile0",
            "/srv/blog/index.html",
        ] {
            assert!(!is_log_name(path), "{path}");
        }
    }
}
