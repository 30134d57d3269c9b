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

#[derive(Debug, Default)]
pub(crate) struct Logger {
    file: Option<File>,
    settings: Settings,
    lost: u64,
}

impl Logger {
    /// Applies `PUT /logger`. Omitted settings keep their values.
    pub(crate) fn update(&mut self, s: Settings) -> Result<(), String> {
        if let Some(path) = &s.log_path {
            self.file = Some(open(path)?);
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
        if file.write_all(line.as_bytes()).is_err() {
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
