//! An instance's log in Firecracker's format, written to the file or named pipe set by `PUT /logger`. Writes never
//! block. Lines that do not fit into a full pipe are dropped and counted.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use qd_core::Timestamp;
use qd_vm::model::config::{Level, Logger as Settings};

/// Opens a file or named pipe for appending, without waiting for a reader.
pub(crate) fn open(path: &str) -> Result<File, String> {
    qd_os::private::options()
        // Opening a pipe read-write succeeds even without a reader.
        .read(true)
        .append(true)
        .create(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)
        .map_err(|e| format!("cannot open {path} for writing: {e}"))
}

/// A named pipe, or a file that is reopened after a rotation.
#[derive(Debug)]
pub(crate) struct LogFile {
    path: String,
    file: File,
}

impl LogFile {
    pub(crate) fn open(path: &str) -> Result<Self, String> {
        Ok(Self {
            path: path.to_owned(),
            file: open(path)?,
        })
    }

    pub(crate) fn append(&mut self, line: &str) -> std::io::Result<()> {
        let is_regular = self.file.metadata().is_ok_and(|meta| meta.is_file());
        // Inside a jail the path may not exist, and the open file is then the only one.
        if is_regular
            && !qd_os::socket::is_same_file(&self.file, self.path.as_ref())
            && let Ok(file) = open(&self.path)
        {
            self.file = file;
        }
        self.file.write_all(line.as_bytes())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Logger {
    file: Option<LogFile>,
    settings: Settings,
    lost: u64,
}

impl Logger {
    /// Applies `PUT /logger`. Omitted settings keep their values.
    pub(crate) fn update(&mut self, s: Settings) -> Result<(), String> {
        if let Some(path) = &s.log_path {
            self.file = Some(LogFile::open(path)?);
        }
        let old = std::mem::take(&mut self.settings);
        self.settings = Settings {
            log_path: s.log_path.or(old.log_path),
            level: s.level.or(old.level),
            show_level: s.show_level.or(old.show_level),
            show_log_origin: s.show_log_origin.or(old.show_log_origin),
            module: s.module.or(old.module),
        };
        Ok(())
    }

    /// Writes a line if its level and module are enabled.
    pub(crate) fn log(&mut self, id: &str, level: Level, origin: &str, text: &str) {
        let s = &self.settings;
        let wanted = s.level.unwrap_or_default();
        // Levels are ordered by increasing verbosity.
        if level as u8 > wanted as u8 || s.module.as_deref().is_some_and(|m| !origin.starts_with(m)) {
            return;
        }
        let Some(file) = &mut self.file else { return };
        let mut head = format!("{} [{id}:{origin}", timestamp());
        if s.show_level.unwrap_or(false) {
            head.push_str(match level {
                Level::Off | Level::Error => ":ERROR",
                Level::Warning => ":WARN",
                Level::Info => ":INFO",
                Level::Debug => ":DEBUG",
                Level::Trace => ":TRACE",
            });
        }
        if s.show_log_origin.unwrap_or(false) {
            head.push_str(":qd_vm_host::");
            head.push_str(origin);
        }
        let line = format!("{head}] {}\n", text.replace(char::is_control, " "));
        if file.append(&line).is_err() {
            self.lost += 1;
        }
    }
}

pub(crate) fn timestamp() -> Timestamp {
    let at = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    Timestamp(i64::try_from(at.as_nanos()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotated_log_is_reopened() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("vm.log");
        let mut log = LogFile::open(path.to_str().unwrap()).unwrap();
        log.append("one\n").unwrap();
        std::fs::rename(&path, dir.path().join("vm.log.1")).unwrap();
        log.append("two\n").unwrap();
        assert_eq!(std::fs::read_to_string(path).unwrap(), "two\n");
    }
}
