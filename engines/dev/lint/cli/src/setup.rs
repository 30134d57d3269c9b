//! Sets up ruff's logger, colours and panic hook, which only `ruff::run` can do.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Write},
};

use anyhow::Context;
use clap::Parser;
use rustix::stdio::dup2_stdout;

/// Runs a command of ruff, and discards its standard output and its result. Call it once.
pub(crate) fn set_up_ruff(command_line: Vec<OsString>) -> anyhow::Result<()> {
    let arguments = ruff::args::Args::try_parse_from(command_line)?;
    // Colours depend on the real standard output.
    std::sync::LazyLock::force(&colored::control::SHOULD_COLORIZE);
    let (stdout, null) = (
        rustix::io::dup(io::stdout())?,
        File::options().write(true).open("/dev/null"),
    );
    dup2_stdout(null.context("cannot open /dev/null")?)?;
    // The caller loads the configuration too, and reports its errors.
    let _ = ruff::run(arguments);
    io::stdout().flush()?;
    Ok(dup2_stdout(stdout)?)
}
