//! Confirmation on the terminal, before a command that loses something.

use std::io::{self, IsTerminal, Write};

use qd_os::text::escape_line;

use crate::Failure;

/// Asks a question, and fails unless the answer is yes. Without a terminal, the error names `--yes`.
pub fn confirm(question: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "cannot ask for confirmation without a terminal; add --yes",
        ));
    }
    write!(io::stderr(), "{} [y/N] ", escape_line(question))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::failed("question cancelled")),
    }
}
