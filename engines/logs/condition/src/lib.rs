//! Compiles log filters, written in the shared filter language or in VRL after `vrl:`.
//!
//! A VRL condition sees an entry's fields by name. It also sees `.message`, `.timestamp`, `.level`, `.line` (the full
//! text) and `.file`, unless the log has its own fields of those names. If it fails on an entry, that does not match.

mod audit;
#[cfg_attr(not(feature = "vrl"), path = "no_vrl.rs")]
mod vrl;

use qd_core::{
    TimeContext,
    filter::{Diagnostic, Filter},
};
use qd_logs_view::{SharedPredicate, from_filter, schema};

pub use audit::AuditedFilter;

/// The prefix of a VRL filter.
pub const VRL: &str = "vrl:";

/// Returns the byte offset and source of the program if the filter is VRL.
pub fn program(text: &str) -> Option<(usize, &str)> {
    let blanks = text.len() - text.trim_start().len();
    let rest = text.get(blanks..)?.strip_prefix(VRL)?;
    Some((blanks + VRL.len(), rest))
}

/// Compiles a filter and returns it with any warnings. Fails with diagnostics and their spans.
pub fn compile(text: &str, now: &TimeContext) -> Result<(SharedPredicate, Vec<Diagnostic>), Vec<Diagnostic>> {
    if let Some((at, source)) = program(text) {
        let predicate = vrl::compile(text, at, source).map_err(|error| vec![error])?;
        return Ok((predicate, Vec::new()));
    }
    let filter = Filter::checked(text, &schema(), now)?;
    let warnings = filter.warnings().to_vec();
    Ok((from_filter(filter), warnings))
}

/// Compiles a filter for callers that cannot display spans. Fails with the first diagnostic as a message.
pub fn predicate(text: &str, now: &TimeContext) -> Result<SharedPredicate, String> {
    compile(text, now).map(|(found, _)| found).map_err(|faults| {
        let first = faults.first().map(ToString::to_string).unwrap_or_default();
        format!("invalid filter: {first}")
    })
}
