//! VRL programs: compiled once, run on each event.

use std::sync::Arc;

use qd_pipeline_limits::{compile, with_compiler_stack};
use qd_pipeline_model::{Globals, LogEvent, Metric, Value};
use vrl::{
    compiler::{
        CompileConfig, ExpressionError, Target, TimeZone, TypeState,
        runtime::{Runtime, Terminate},
        state::ExternalEnv,
    },
    diagnostic::{DiagnosticList, Formatter, Note},
    path::OwnedTargetPath,
    value::Kind,
};

use crate::{
    enrichment, functions,
    target::{LogTarget, MetricTarget, ReadTarget, TagMode},
};

/// The warning for a program that compiles only with the older functions.
const OLD_VRL_WARNING: &str = "warning: since VRL 0.38 to_unix_timestamp can fail in nanoseconds, and this program does not handle that: \
                     it stops on failure. Use to_unix_timestamp!(...) to keep this behaviour without the warning.\n";

/// A program that does not compile. Displays as VRL's own diagnostics, with the lines they are about.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CompileError(pub String);

/// A program that aborted or failed at run time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RunError {
    /// Whether the program itself called `abort`; else something failed.
    pub aborted: bool,
    /// VRL's error message, with its position in the source.
    pub message: String,
    /// The message passed to `abort`, or else VRL's. Vector writes this into rerouted events.
    pub reason: String,
}

impl From<Terminate> for RunError {
    fn from(t: Terminate) -> RunError {
        let aborted = matches!(t, Terminate::Abort(_));
        let error = t.get_expression_error();
        RunError {
            aborted,
            reason: user_message(&error).unwrap_or_else(|| error.to_string()),
            message: error.to_string(),
        }
    }
}

fn user_message(error: &ExpressionError) -> Option<String> {
    use vrl::diagnostic::DiagnosticMessage;
    error
        .notes()
        .iter()
        .rev()
        .find(|n| matches!(n, Note::UserErrorMessage(_)))
        .map(ToString::to_string)
}

/// Compilation options.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The time zone for timestamps that have none; `None` is the local zone.
    pub timezone: Option<String>,
    /// Read-only paths, each with a flag that makes it recursive.
    pub read_only: Vec<(OwnedTargetPath, bool)>,
    /// Whether `.` is known to be an object, as it is in a pipeline; else it may be anything.
    pub object: bool,
}

impl Options {
    /// Returns the options for a pipeline's transforms.
    pub fn from_globals(globals: &Globals) -> Options {
        Options {
            timezone: globals.timezone.clone(),
            object: true,
            ..Options::default()
        }
    }
}

/// A compiled program.
#[derive(Debug, Clone)]
pub struct Program {
    program: Arc<vrl::compiler::Program>,
    timezone: TimeZone,
    warnings: Option<String>,
}

fn render(source: &str, diagnostics: DiagnosticList) -> String {
    Formatter::new(source, diagnostics).to_string().trim().to_owned()
}

/// Parses a time zone name as VRL does: a tz database name or `local`.
pub fn timezone(name: Option<&str>) -> Result<TimeZone, String> {
    qd_pipeline_model::zone::parse(name).ok_or_else(|| {
        let name = name.unwrap_or_default();
        format!("unknown time zone `{name}`: expected a tz database name or `local`")
    })
}

impl Program {
    /// Compiles a program.
    ///
    /// # Errors
    /// VRL's diagnostics, or an unknown time zone.
    pub fn compile(source: &str, options: &Options) -> Result<Program, CompileError> {
        let state = if options.object {
            TypeState {
                local: Default::default(),
                external: ExternalEnv::new_with_kind(
                    Kind::object(vrl::value::kind::Collection::any()),
                    Kind::object(vrl::value::kind::Collection::any()),
                ),
            }
        } else {
            TypeState::default()
        };
        let config = || {
            let mut config = CompileConfig::default();
            config.set_custom(enrichment::current());
            for (path, recursive) in &options.read_only {
                config.set_read_only_path(path.clone(), *recursive);
            }
            config
        };
        Program::with(source, options.timezone.as_deref(), &state, &config)
    }

    /// Compiles a condition: nothing can be written, and the result must be a boolean.
    pub(crate) fn compile_condition(source: &str) -> Result<Program, CompileError> {
        let config = || {
            let mut config = CompileConfig::default();
            config.set_custom(enrichment::current());
            config.set_read_only();
            config
        };
        let program = Program::with(source, None, &TypeState::default(), &config)?;
        if !with_compiler_stack(|| program.program.final_type_info().result.is_boolean()) {
            return Err(CompileError("VRL conditions must return a boolean.".to_owned()));
        }
        Ok(program)
    }

    /// Compiles with an explicit type state. A program that only an older VRL accepts compiles with a warning.
    pub(crate) fn with(
        source: &str,
        zone: Option<&str>,
        state: &TypeState,
        config: &dyn Fn() -> CompileConfig,
    ) -> Result<Program, CompileError> {
        let timezone = timezone(zone).map_err(CompileError)?;
        let mut remarks = String::new();
        let compiled = compile(source, functions::all(), state, config).or_else(|refused| {
            let refused = || CompileError(refused.to_string());
            if !functions::may_be_older(source) {
                return Err(refused());
            }
            let compiled = compile(source, functions::older(), state, config).map_err(|_| refused())?;
            remarks.push_str(OLD_VRL_WARNING);
            Ok(compiled)
        })?;
        if !compiled.warnings.is_empty() {
            remarks.push_str(&render(source, compiled.warnings));
        }
        let warnings = (!remarks.is_empty()).then_some(remarks);
        Ok(Program {
            program: Arc::new(compiled.program),
            timezone,
            warnings,
        })
    }

    /// Returns the rendered compiler warnings.
    pub fn warnings(&self) -> Option<&str> {
        self.warnings.as_deref()
    }

    /// Whether the program can fail when it runs.
    pub fn fallible(&self) -> bool {
        self.program.info().fallible
    }

    /// Whether the program can call `abort`.
    pub fn abortable(&self) -> bool {
        self.program.info().abortable
    }

    /// VRL's own compiled form.
    pub fn inner(&self) -> &vrl::compiler::Program {
        &self.program
    }

    /// Runs on any target, with a runtime whose variables are kept.
    pub(crate) fn resolve(&self, runtime: &mut Runtime, target: &mut dyn Target) -> Result<Value, RunError> {
        qd_pipeline_limits::run(runtime, target, &self.program, &self.timezone).map_err(RunError::from)
    }

    /// Runs on a log event; the result is that of the last expression. The event keeps what was written before an error.
    /// Fails on an `abort` or an unhandled failure.
    pub fn run(&self, event: &mut LogEvent) -> Result<Value, RunError> {
        self.resolve(&mut Runtime::default(), &mut LogTarget(event))
    }

    /// Runs on a metric. The metric keeps what was written before an error.
    /// Fails on an `abort` or an unhandled failure.
    pub fn run_metric(&self, metric: &mut Metric, mode: TagMode) -> Result<Value, RunError> {
        self.resolve(&mut Runtime::default(), &mut MetricTarget::new(metric, mode))
    }

    pub(crate) fn read(&self, target: &mut ReadTarget<'_>) -> Result<Value, RunError> {
        self.resolve(&mut Runtime::default(), target)
    }
}

/// Converts the final `.` to events: one for an object, one per array element, and otherwise one with the value as its
/// `message`.
pub(crate) fn split_root(event: LogEvent, message: &vrl::path::OwnedValuePath, out: &mut Vec<LogEvent>) {
    let wrap = |v: Value| match v {
        v @ Value::Object(_) => v,
        v => {
            let mut o = Value::Object(Default::default());
            o.insert(message, v);
            o
        }
    };
    match event.value {
        Value::Array(all) => {
            for v in all {
                out.push(LogEvent {
                    value: wrap(v),
                    metadata: event.metadata.clone(),
                });
            }
        }
        v => out.push(LogEvent {
            value: wrap(v),
            metadata: event.metadata,
        }),
    }
}
