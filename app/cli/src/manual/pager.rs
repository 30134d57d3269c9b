//! Shows a text in the user's pager.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io::{self, IsTerminal, Seek},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

use qd_command::guard::is_guarded;

pub(super) struct Pager {
    command: Command,
    /// Whether it is known to pass escape sequences on.
    pub(super) shows_styles: bool,
}

impl Pager {
    /// Returns the program that `PAGER` names, or else less or more. Returns `None` if the text is to be printed.
    pub(super) fn choose() -> Option<Self> {
        // A pager can run commands, which the guards refuse.
        if !io::stdout().is_terminal() || is_guarded() {
            return None;
        }
        match env::var_os("PAGER") {
            Some(line) if line.is_empty() => None,
            Some(line) => {
                let is_less = line.to_string_lossy().split(' ').next() == Some("less");
                let mut command = Command::new("/bin/sh");
                command.arg("-c").arg(line);
                Some(Self::new(command, is_less && has_full_less()))
            }
            None if has_full_less() => Some(Self::new(Command::new("less"), true)),
            None => Some(Self::new(Command::new("more"), false)),
        }
    }

    fn new(mut command: Command, is_less: bool) -> Self {
        if is_less {
            // Shows colours, and leaves a text that fits on the screen without waiting for a key.
            let mut options = OsString::from("-RFX ");
            options.push(env::var_os("LESS").unwrap_or_default());
            command.env("LESS", options);
        }
        let shows_styles = is_less;
        Self { command, shows_styles }
    }

    /// Replaces this process with the pager, which then gets the terminal's signals. Returns only if that fails.
    pub(super) fn show(mut self, text: &str) -> io::Error {
        match in_memory_file(text) {
            Ok(file) => self.command.stdin(file).exec(),
            Err(error) => error,
        }
    }
}

/// Returns whether less is installed, and is not BusyBox's, which garbles escape sequences.
fn has_full_less() -> bool {
    let output = Command::new("less").arg("--version").stdin(Stdio::null()).output();
    output.is_ok_and(|output| output.stdout.starts_with(b"less "))
}

/// Returns a file with the text. Unlike a temporary file, it needs no writable directory.
fn in_memory_file(text: &str) -> io::Result<File> {
    let mut file = qd_os::descriptors::memory_file(text.as_bytes())?;
    file.rewind()?;
    Ok(file)
}
