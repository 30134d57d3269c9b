//! Runs ruff's commands, and converts their output.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use qd_compiler_messages::{Diagnostic, Edit, Fix, Position, Range, Severity};
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::{LintError, blocking};

const RUN_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_OUTPUT_BYTES: u64 = 256 << 20;
const MAX_ERROR_LINES: usize = 40;
/// A check that cannot write, whatever the project's `fix` and `fix-only` are.
const CHECK: &str = "check --no-fix --no-fix-only --no-cache --force-exclude";
/// Without E902 an unreadable file would look clean.
const FINDINGS: &str = "--output-format json-lines --extend-select E902";

/// The files that a command works on.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    Project,
    Files(&'a [PathBuf]),
    /// A text on standard input, and the path that selects its configuration.
    Text(&'a Path, &'a str),
}

/// The executable and the directory that it runs in. Dropping a call's future kills the child.
pub(crate) struct Ruff {
    pub(crate) program: Option<PathBuf>,
    pub(crate) root: PathBuf,
}

impl Ruff {
    async fn run(&self, flags: &str, input: Input<'_>) -> Result<Output, LintError> {
        let mut command = match &self.program {
            Some(path) if path.components().count() > 1 => tokio::process::Command::new(self.root.join(path)),
            Some(name) => tokio::process::Command::new(name),
            None => tokio::process::Command::new("/proc/self/exe"),
        };
        command.args(self.program.is_none().then_some("lint"));
        command.args(flags.split(' ')).current_dir(&self.root);
        match input {
            Input::Project => command.arg("."),
            Input::Files(paths) => command.arg("--").args(paths),
            Input::Text(path, _) => command.arg("--stdin-filename").arg(path).arg("-"),
        };
        let text = if let Input::Text(_, text) = input { text } else { "" };
        for name in [
            "RUFF_OUTPUT_FILE",
            "RUFF_OUTPUT_FORMAT",
            "FORCE_COLOR",
            "CLICOLOR_FORCE",
        ] {
            command.env_remove(name);
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let run = async {
            // The start waits for the working directory and the program's file.
            let mut child = blocking(move || command.kill_on_drop(true).spawn()).await?;
            let stdin = child.stdin.take();
            let write = async move {
                // A child that exits without reading reports the reason itself.
                let _ = stdin.ok_or(io::ErrorKind::BrokenPipe)?.write_all(text.as_bytes()).await;
                Ok(())
            };
            let ((), stdout, stderr) = tokio::try_join!(write, read(child.stdout.take()), read(child.stderr.take()))?;
            let status = child.wait().await?;
            Ok(Output { status, stdout, stderr })
        };
        let result = tokio::time::timeout(RUN_TIMEOUT, run).await;
        result
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|source| {
                let name = self.program.as_deref().unwrap_or(Path::new("qd lint"));
                let program = format!("{} in {}", name.display(), self.root.display());
                LintError::Run { program, source }
            })
    }

    /// Returns the standard output of a command that must succeed.
    pub(crate) async fn text(&self, flags: &str, input: Input<'_>) -> Result<String, LintError> {
        let output = self.run(flags, input).await?;
        if !output.status.success() {
            return Err(failure(&output));
        }
        String::from_utf8(output.stdout).map_err(invalid_output)
    }

    /// Returns a rule's documentation.
    pub(crate) async fn rule(&self, code: String) -> Result<String, LintError> {
        let result = self.text("rule", Input::Files(&[PathBuf::from(&code)])).await;
        result.map_err(|error| match error {
            LintError::Failed(text) if text.starts_with("invalid value") => {
                LintError::Failed(format!("`{code}` is not a rule of ruff"))
            }
            other => other,
        })
    }

    /// Lists the files that the project's configuration selects.
    pub(crate) async fn files(&self) -> Result<BTreeSet<PathBuf>, LintError> {
        let list = self.text(&format!("{CHECK} --show-files"), Input::Project).await?;
        Ok(list.lines().map(PathBuf::from).collect())
    }

    pub(crate) async fn check(&self, input: Input<'_>) -> Result<Vec<Diagnostic>, LintError> {
        self.findings(&format!("{CHECK} {FINDINGS}"), input).await
    }

    /// Runs a command that prints findings as JSON lines.
    pub(crate) async fn findings(&self, flags: &str, input: Input<'_>) -> Result<Vec<Diagnostic>, LintError> {
        let output = self.run(flags, input).await?;
        // Status 2 comes with findings if ruff caught a panic in one file.
        let has_findings = matches!(output.status.code(), Some(1 | 2)) && !output.stdout.is_empty();
        if !output.status.success() && !has_findings {
            return Err(failure(&output));
        }
        blocking(move || {
            let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Finding>();
            lines
                .map(|line| line.map(Diagnostic::from).map_err(invalid_output))
                .collect()
        })
        .await
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let (pipe, mut bytes) = (pipe.ok_or(io::ErrorKind::BrokenPipe)?, Vec::new());
    if pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await? as u64 == MAX_OUTPUT_BYTES {
        return Err(io::Error::other(format!(
            "its output exceeds {} MiB",
            MAX_OUTPUT_BYTES >> 20
        )));
    }
    Ok(bytes)
}

fn invalid_output(error: impl std::fmt::Display) -> LintError {
    LintError::Failed(format!("invalid output from ruff: {error}"))
}

fn failure(output: &Output) -> LintError {
    let stderr = String::from_utf8_lossy(&output.stderr);
    if matches!(output.status.code(), None | Some(101)) {
        let cause = if stderr.contains("stack overflow") {
            "stack overflow, "
        } else {
            ""
        };
        return LintError::Crashed(format!("{cause}{}", output.status));
    }
    // Warnings may precede the error.
    let start = stderr.find("ruff failed\n").or_else(|| stderr.find("error: "));
    let lines = stderr[start.unwrap_or(0)..]
        .lines()
        .filter(|line| !matches!(*line, "" | "ruff failed"));
    let lines = lines.map(|line| line.trim_start_matches("  Cause: ").trim_start_matches("error: "));
    let text = lines.take(MAX_ERROR_LINES).collect::<Vec<_>>().join("\n");
    LintError::Failed(if text.is_empty() {
        format!("ruff failed ({})", output.status)
    } else {
        text
    })
}

impl LintError {
    /// Converts the error to a row, with the file and position if it names those of a configuration.
    pub(crate) fn to_diagnostic(&self) -> Diagnostic {
        let text = self.to_string();
        let after = |prefix: &str| text.lines().rev().find_map(|line| line.strip_prefix(prefix));
        let path = after("Failed to parse ").or_else(|| after("Failed to read "));
        let path = path.or_else(|| after("Failed to load configuration `")?.strip_suffix('`'));
        let range = after("TOML parse error at line ").and_then(|position| {
            let (line, column) = position.split_once(", column ")?;
            let (line, column) = (line.parse().ok()?, column.parse().ok());
            Some(Range {
                line,
                column,
                end: None,
            })
        });
        let notes: Vec<_> = text.lines().map(str::to_owned).collect();
        Diagnostic {
            tool: "ruff",
            path: path.map(|path| Path::new(path).into()),
            range,
            // The innermost cause comes last.
            message: notes.last().cloned().unwrap_or_default(),
            notes: if notes.len() > 1 { notes } else { Vec::new() },
            ..Diagnostic::default()
        }
    }
}

#[derive(Deserialize)]
struct Finding {
    filename: Option<PathBuf>,
    cell: Option<u32>,
    location: Option<Position>,
    end_location: Option<Position>,
    code: Option<String>,
    name: Option<String>,
    message: String,
    fix: Option<FindingFix>,
}

#[derive(Deserialize)]
struct FindingFix {
    applicability: String,
    message: Option<String>,
    edits: Vec<Edit>,
}

impl From<Finding> for Diagnostic {
    fn from(found: Finding) -> Self {
        // Syntax errors have no code in preview mode, and no name either in older versions.
        let code = found.code.or(found.name);
        let is_error = matches!(
            code.as_deref(),
            None | Some("invalid-syntax" | "panic" | "E902" | "E999")
        );
        let notes = found
            .fix
            .iter()
            .filter_map(|fix| Some(format!("help: {}", fix.message.as_ref()?)));
        Self {
            tool: "ruff",
            task: None,
            path: found.filename.map(Into::into),
            range: found.location.map(|start| Range {
                line: start.line,
                column: Some(start.column),
                end: found.end_location,
            }),
            cell: found.cell,
            severity: if is_error { Severity::Error } else { Severity::Lint },
            code,
            message: found.message,
            notes: notes.collect(),
            // ruff never applies a display-only fix.
            fix: (found.fix.filter(|fix| matches!(&*fix.applicability, "safe" | "unsafe"))).map(|fix| Fix {
                message: fix.message.unwrap_or_default(),
                is_safe: fix.applicability == "safe",
                edits: fix.edits,
            }),
        }
    }
}
