//! Standard output of client commands. A pipe receives exact bytes, and a terminal no control characters.

use std::{
    io::{self, IsTerminal, Write},
    sync::LazyLock,
};

use qd_os::text::{escape_controls, escape_json_controls};

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Escapes control characters. JSON keeps its value, because it holds only DEL and C1 controls unescaped.
fn for_terminal(bytes: &[u8]) -> String {
    escape_controls(&escape_json_controls(&String::from_utf8_lossy(bytes))).into_owned()
}

/// Writes keys, values or text that came from a cluster.
pub(super) fn write(bytes: &[u8]) -> io::Result<()> {
    if *IS_TERMINAL {
        io::stdout().write_all(for_terminal(bytes).as_bytes())
    } else {
        io::stdout().write_all(bytes)
    }
}

/// Calls [`write()`] and ignores a closed output.
pub(super) fn print(text: &(impl AsRef<[u8]> + ?Sized)) {
    let _ = write(text.as_ref());
}
