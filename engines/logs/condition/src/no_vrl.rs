//! Refuses VRL conditions in a build without the feature `vrl`.

use qd_core::filter::{Diagnostic, Level, Span};
use qd_logs_view::SharedPredicate;

pub(crate) fn compile(_text: &str, at: usize, _source: &str) -> Result<SharedPredicate, Diagnostic> {
    let start = at - crate::VRL.len();
    Err(Diagnostic {
        span: Span { start, end: at },
        level: Level::Error,
        message: "this build of qd has no VRL: build it with `--features logs`".into(),
        suggestions: Vec::new(),
    })
}
