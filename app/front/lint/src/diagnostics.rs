//! `qd diagnostics`: opens the diagnostics pane, or prints ruff's findings once.

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use qd_command::{Cli, EXIT_INCOMPLETE, Failure, filter::FilterArgs, output, pane, rows};
use qd_compiler_messages::{Entry, Store};
use qd_core::{Fields, RealClock, SourceId, Supervisor, ValueRef, supervise::Policy};
use qd_lint::{LintConfig, LintEngine};
use serde_json::{Value, json};

#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Without a pane, the exit status is 0 if nothing is printed, 1 for findings, 2 if ruff failed \
                  and 3 if there were too many findings to list."
)]
pub(crate) struct DiagnosticsArgs {
    /// Directory to check
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// The project's own ruff, as a name in PATH or a path from DIR; off lists only compiler errors (default: built in)
    #[arg(long, value_name = "PROGRAM")]
    ruff: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Print one JSON object per finding, with null for unknown values
    #[arg(long)]
    json: bool,
    /// Print instead of opening a pane, even in a session
    #[arg(long)]
    headless: bool,
}

/// Replaces a name by its path in the caller's PATH, because the session has its own.
fn pin_program(name: &str) -> String {
    let path = std::env::var_os("PATH").filter(|_| name != "off" && !name.contains('/'));
    let mut candidates = path.iter().flat_map(std::env::split_paths).map(|dir| dir.join(name));
    let is_program = |path: &PathBuf| path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok();
    let found = candidates
        .find(is_program)
        .and_then(|path| std::path::absolute(path).ok());
    found.map_or_else(|| name.to_owned(), |path| path.display().to_string())
}

#[derive(clap::Subcommand)]
pub(crate) enum DiagnosticsCommands {
    /// List ruff's findings and the compiler errors of builds, with previews, fixes and undo
    Diagnostics(Box<DiagnosticsArgs>),
}

impl qd_command::Command for DiagnosticsCommands {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Diagnostics(args) = self;
        run(cli, &args)
    }
}

fn run(cli: &Cli, args: &DiagnosticsArgs) -> Result<(), Failure> {
    let root = args.directory.join(".").canonicalize();
    let root = root.map_err(|error| Failure::usage(format!("cannot check {}: {error}", args.directory.display())))?;
    let (schema, filter) = (Entry::schema(), args.filter.compile(&Entry::schema())?);
    if pane::should_open(args.headless || args.json) {
        let settings = [
            ("path", Some(root.display().to_string())),
            ("ruff", args.ruff.as_deref().map(pin_program)),
            pane::filter_setting(&filter),
        ];
        return pane::open(cli, "diagnostics", &settings, None, None);
    } else if args.ruff.as_deref() == Some("off") {
        return Err(Failure::usage("`--ruff off` needs a pane: run it in a session"));
    }

    let (store, runtime) = (Arc::new(Store::default()), qd_command::runtime("qd-lint", 1)?);
    // Only fixes use the state directory.
    let mut config = LintConfig::new(root.clone(), PathBuf::new(), Arc::clone(&store));
    (config.program, config.watch) = (args.ruff.as_ref().map(PathBuf::from), false);
    let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
    let engine = supervisor.start::<LintEngine>(SourceId::new("lint"), config, Policy::default());
    let engine = engine.map_err(Failure::usage)?;
    let mut versions = engine.snapshots().watch();
    runtime.block_on(async {
        tokio::select! {
            _ = versions.wait_for(|_| engine.snapshot().runs > 0) => Ok(()),
            _ = engine.wait_state(|state| state.failure().is_some()) => Err(Failure::usage("the lint engine failed")),
        }
    })?;

    let snapshot = store.snapshot();
    for set in snapshot.sets.values() {
        if let Some(error) = &set.failure {
            let text = if error.notes.is_empty() {
                error.message.clone()
            } else {
                error.notes.join("\n")
            };
            return Err(Failure::usage(text));
        }
    }
    let mut entries = snapshot.entries();
    entries.retain(|entry| entry.matches(&filter, &root));
    entries.sort_by(|a, b| filter.compare(&a.fields(&root), &b.fields(&root)));
    entries.truncate(rows::row_limit(&filter));
    let format = |entry: &Entry| {
        let (found, fields) = (&entry.diagnostic, entry.fields(&root));
        if !args.json {
            let location = found.location(&root).unwrap_or_else(|| "-".to_owned());
            return qd_os::text::escape_line(&format!("{location}: {found}")) + "\n";
        }
        let value = |name| match fields.field(name) {
            Some(ValueRef::Uint(number)) => json!(number),
            Some(ValueRef::Bool(flag)) => json!(flag),
            other => json!(other.map(ValueRef::text)),
        };
        let mut object = Value::from_iter(schema.fields().iter().map(|field| (&*field.name, value(&field.name))));
        (object["end"], object["notes"]) = (json!(found.range.and_then(|range| range.end)), json!(found.notes));
        output::json_line(&object)
    };
    output::print(&String::from_iter(entries.iter().map(format)));
    if engine.snapshot().files == Some(0) {
        output::print_stderr(&format!("no Python files in {}", root.display()));
    }
    let dropped: usize = snapshot.sets.values().map(|set| set.dropped).sum();
    if dropped > 0 {
        let message = format!("{dropped} findings are over the limit and not listed: `qd lint check` lists all");
        return Err(Failure::new(EXIT_INCOMPLETE, message));
    }
    Failure::check_status((!entries.is_empty()).into())
}
