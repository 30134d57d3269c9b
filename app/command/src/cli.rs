//! The global flags, and the parsers of flags that many commands have. The doc comments of [`Cli`] become the help.

use std::{path::PathBuf, sync::Once, time::Duration};

use clap::Parser;
use qd_core::{UnitError, parse_duration};
use qd_pane::Fronts;

use crate::{output::print_stderr, pane::Launcher, session};

/// An operations console for the terminal: shells and engines in a session that outlives the connection.
///
/// Without a command, qd attaches to the session `main` (or the one named with --session), creating it if needed.
/// Everything you type goes to the focused pane; Ctrl-Space opens the menu.
///
/// If something is slow or fails, start with `qd why [URL | HOST:PORT | SERVICE]`.
#[derive(Debug, Clone, Parser)]
#[command(name = "qd", version = env!("CARGO_PKG_VERSION"), max_term_width = 100)]
pub struct Cli {
    /// Session name, or ssh://user@host/session (default: the current session). Write -s before an engine's command
    #[arg(short, long, global = true, value_name = "NAME")]
    pub session: Option<String>,
    /// Configuration file (default: $XDG_CONFIG_HOME/quarterdeck/config.kdl)
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Layout for a new session: a file, or the name of a saved or built-in layout. Write -l before an engine's command
    #[arg(short, long, global = true, value_name = "LAYOUT", alias = "new-session-with-layout")]
    pub layout: Option<String>,
    /// Draw with ASCII characters only
    #[arg(long, global = true)]
    pub ascii: bool,
    /// Allow attaching from inside another session
    #[arg(long, global = true)]
    pub nested: bool,
    /// The options of `qd options`, as configuration text.
    #[arg(skip)]
    pub options: Option<String>,
    /// The fronts of this build.
    #[arg(skip)]
    pub fronts: Fronts,
    /// Starts and attaches to sessions, for a command that opens a pane outside of one.
    #[arg(skip)]
    pub launcher: Option<&'static dyn Launcher>,
}

impl Cli {
    /// Returns the path of the configuration file, which may not exist.
    pub fn config_file(&self) -> PathBuf {
        self.config.clone().unwrap_or_else(|| session::paths().config_file())
    }

    /// Loads the configuration. If its mount hangs, reports that once and returns the defaults.
    pub fn load_config(&self) -> qd_config::LoadedConfig {
        static REPORTED: Once = Once::new();
        let file = self.config_file();
        let Err(error) = qd_os::mounts::check(&file) else {
            return qd_config::load(&file);
        };
        let file = file.to_string_lossy();
        REPORTED.call_once(|| {
            print_stderr(&format!(
                "cannot read {file}: {error}; using the default settings and only the built-in rules of redaction"
            ));
        });
        qd_config::parse("", &file)
    }

    /// Returns the session that `--session` names, or else the one that this command runs in.
    pub fn session_name(&self) -> Option<String> {
        self.session
            .as_deref()
            .map(session::resolve_name)
            .or_else(session::current_session)
    }
}

/// Parses the value of a flag whose unit defaults to seconds. A bare number is capped at 584 years, the limit of
/// [`parse_duration`], so that adding it to an `Instant` cannot overflow.
pub fn parse_seconds(text: &str) -> Result<Duration, UnitError> {
    let capped = |seconds| Duration::from_secs(seconds).min(Duration::from_nanos(u64::MAX));
    text.parse().map(capped).or_else(|_| parse_duration(text))
}

/// Parses the value of a flag whose unit defaults to milliseconds, and returns milliseconds.
pub fn parse_millis(text: &str) -> Result<u64, UnitError> {
    text.parse().or_else(|_| Ok(parse_duration(text)?.as_millis() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_keeps_the_unit_of_its_flag() {
        assert_eq!(["500", "500ms", "0.5s"].map(parse_millis), [Ok(500), Ok(500), Ok(500)]);
        assert_eq!(parse_seconds("90"), parse_duration("1m30s"));
        assert!(parse_seconds("1.5").is_err());
    }

    #[test]
    fn a_huge_number_of_seconds_is_capped() {
        let longest = parse_seconds(&u64::MAX.to_string()).unwrap();
        assert_eq!(longest, Duration::from_nanos(u64::MAX));
        assert!(std::time::Instant::now().checked_add(longest).is_some());
    }
}
