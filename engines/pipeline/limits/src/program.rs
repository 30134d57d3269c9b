//! Compiling and running VRL within the limits.

use std::panic::{AssertUnwindSafe, catch_unwind};

use vrl::{
    compiler::{
        CompilationResult, CompileConfig, Compiler, ExpressionError, Function, Program, Target, TimeZone, TypeState,
        compile_with_state,
        runtime::{Runtime, Terminate},
        unused_expression_checker::check_for_unused_results,
    },
    diagnostic::{DiagnosticList, Formatter},
    value::Value,
};

use crate::{
    LimitError,
    check::Check,
    guard::{GuardFunction, clean_message},
    rewrite::{GuardedProgram, rewrite},
    source::{self, SourceError},
};

/// Stack for the compiler, and for dropping the deepest tree that fits in a source. Only used pages are allocated.
const COMPILER_STACK_BYTES: usize = 256 << 20;
/// The number of errors or warnings that are reported. Each repeats its source line.
const MAX_DIAGNOSTICS: usize = 100;

/// The reason why a program does not compile.
#[derive(Debug, thiserror::Error)]
pub enum CompileError {
    /// VRL's rendered diagnostics.
    #[error("{0}")]
    Invalid(String),
    /// The source exceeds a limit.
    #[error("invalid VRL at line {line}, column {column}: {error}")]
    Limit {
        /// The line, from 1.
        line: usize,
        /// The column in characters, from 1.
        column: usize,
        /// The limit.
        error: LimitError,
    },
}

/// Runs code that recurses over the syntax tree or the types of a program.
pub fn with_compiler_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(COMPILER_STACK_BYTES / 2, COMPILER_STACK_BYTES, work)
}

/// Compiles a program with guards. It may exceed a limit at run time even if VRL considers it infallible.
/// Fails on invalid VRL, or a source that exceeds a limit.
pub fn compile(
    source: &str,
    mut functions: Vec<Box<dyn Function>>,
    state: &TypeState,
    config: &dyn Fn() -> CompileConfig,
) -> Result<CompilationResult, CompileError> {
    let invalid = |mut diagnostics: DiagnosticList| {
        diagnostics.truncate(MAX_DIAGNOSTICS);
        CompileError::Invalid(Formatter::new(source, diagnostics).to_string().trim().to_owned())
    };
    source::check(source.as_bytes()).map_err(|error| locate(source, error))?;
    let work = || {
        // Cloning a tree of unchecked depth would need more stack than parsing twice.
        let (Ok(original), Ok(ast)) = (vrl::parser::parse(source), vrl::parser::parse(source)) else {
            return compile_with_state(source, &functions, state, config()).map_err(invalid);
        };
        let GuardedProgram { ast, checks } = rewrite(source, ast, &functions).map_err(|error| locate(source, error))?;
        let needs_type_cache = checks.contains(&Check::None);
        functions.push(Box::new(GuardFunction(checks)));
        let result = Compiler::compile(&functions, ast, state, config());
        functions.pop();
        let mut compiled = match result {
            Err(diagnostics) if needs_type_cache => Err(diagnostics),
            // Diagnostics quote expressions, so they should come from the program as it was written.
            Err(_) => Compiler::compile(&functions, original.clone(), state, config()),
            ok => ok,
        }
        .map_err(invalid)?;
        if compiled.config.unused_expression_check_enabled() {
            compiled
                .warnings
                .extend(check_for_unused_results(&original, &functions));
        }
        compiled.warnings.truncate(MAX_DIAGNOSTICS);
        Ok(compiled)
    };
    catch_panic(|| with_compiler_stack(work)).map_err(CompileError::Invalid)?
}

fn locate(source: &str, SourceError { offset, error }: SourceError) -> CompileError {
    let lines = source[..source.floor_char_boundary(offset)].rsplit('\n');
    CompileError::Limit {
        column: lines.clone().next().unwrap_or_default().chars().count() + 1,
        line: lines.count(),
        error,
    }
}

/// Runs a program from [`compile`] on one event.
///
/// # Errors
/// As [`Runtime::resolve`]. Some VRL functions panic on unusual input; that is returned as an error too.
pub fn run(
    runtime: &mut Runtime,
    target: &mut dyn Target,
    program: &Program,
    timezone: &TimeZone,
) -> Result<Value, Terminate> {
    let mut result = catch_panic(|| runtime.resolve(target, program, timezone))
        .map_err(|message| Terminate::Error(message.into()))?;
    if let Err(Terminate::Error(ExpressionError::Error { message, .. })) = &mut result {
        clean_message(message);
    }
    result
}

fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| {
        let message = payload.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| payload.downcast_ref::<&str>().copied());
        format!("internal error in VRL: {}", message.unwrap_or("panic"))
    })
}
