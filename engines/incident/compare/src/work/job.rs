//! Recognises the entries that report the end of a worker's job.

use qd_catalog::{Program, Tag};
use qd_core::Severity;
use qd_history::Outcome;
use qd_logs_entry::{Entry, ScannedEntry, fold_ids};
use qd_service_logs::{EntryReport, author_of, first_field, level_of};

use super::{Form, LoggedWork, contains};

/// The route of the work whose messages do not name it.
const UNNAMED: &str = "jobs";
const NAME_FIELDS: &str =
    "job_name task_name jobName taskName job.name task.name job_class job_type task_type job.type job task";
const OUTCOME_FIELDS: &str = "outcome status result state job_status task_status event";
const SUCCESS_WORDS: &str = "ok success succeeded successful done complete completed finished processed performed";
const FAILURE_WORDS: &str = "fail failed failure error errored exception timeout crashed";

/// Returns the job's name from a field, or from a message such as `Task shop.mail[7f3a] succeeded`.
fn name(entry: &Entry<'_>) -> Option<String> {
    let in_message = || {
        let (_, rest) = entry.body().split_once("Task ")?;
        let (name, _) = rest.split_once('[')?;
        (!name.contains(' ')).then(|| name.to_owned())
    };
    // Sidekiq's `class` is a job only beside its ID.
    let class = || first_field(entry, "jid").and_then(|_| first_field(entry, "class"));
    let name = first_field(entry, NAME_FIELDS).or_else(class).or_else(in_message)?;
    let folded = fold_ids(&format!("/{name}"));
    let name = folded.trim_start_matches('/');
    let is_name = !name.is_empty() && !name.starts_with('{');
    Some(if is_name { name } else { UNNAMED }.to_owned())
}

/// Returns the outcome that the first of a text's words with such a meaning states.
fn outcome_in(text: &str) -> Option<Outcome> {
    let meaning = |word: &str| {
        let is_in = |list: &str| list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word));
        let failure = is_in(FAILURE_WORDS).then_some(Outcome::Failed);
        failure.or_else(|| is_in(SUCCESS_WORDS).then_some(Outcome::Succeeded))
    };
    text.split(|letter: char| !letter.is_ascii_alphabetic())
        .find_map(meaning)
}

/// Returns the outcome that one of the catalogue's messages states.
fn catalogued_outcome(entry: &ScannedEntry<'_>, author: &Program) -> Option<Outcome> {
    let report = EntryReport::new(entry, Some(author), level_of(entry));
    let is_client_fault = report.failure.is_some_and(|found| found.message.is_client_fault);
    match report.stated? {
        Tag::Success => Some(Outcome::Succeeded),
        _ => (!is_client_fault).then_some(Outcome::Failed),
    }
}

/// Returns the outcome of an entry that has a job's name in a field.
fn structured_outcome(entry: &Entry<'_>) -> Option<Outcome> {
    first_field(entry, NAME_FIELDS)?;
    let mut fields = OUTCOME_FIELDS.split(' ').filter_map(|name| first_field(entry, name));
    let stated = fields.find_map(|value| outcome_in(&value));
    let is_error = entry.level() >= Some(Severity::Error);
    // Without a duration, a message such as "connection ok" may be from the middle of the job.
    match (stated, entry.duration()) {
        (Some(outcome), _) => Some(outcome),
        (None, Some(_)) if is_error => Some(Outcome::Failed),
        (None, Some(_)) => outcome_in(entry.body()),
        (None, None) => outcome_in(entry.body()).filter(|outcome| is_error && *outcome == Outcome::Failed),
    }
}

pub(super) fn read(entry: &ScannedEntry<'_>, writer: Option<&'static Program>) -> Option<LoggedWork> {
    // A share of failures needs both counts.
    let states_outcomes = |program: &&Program| program.has_message(Tag::Success) && program.has_message(Tag::Failure);
    let may_name_job = || contains(entry.raw(), "job") || contains(entry.raw(), "task");
    let outcome = match author_of(entry, writer).filter(states_outcomes) {
        Some(author) => catalogued_outcome(entry, author)?,
        None if may_name_job() => entry.read(structured_outcome)?,
        None => return None,
    };
    Some(entry.read(|entry| LoggedWork {
        route: name(entry).unwrap_or_else(|| UNNAMED.to_owned()),
        outcome,
        status: None,
        duration: entry.duration(),
        unitless_duration: None,
        form: Form::Job,
    }))
}
