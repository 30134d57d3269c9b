//! Explains a refused request by the reason that its server has put into the access log. It does no I/O.

use qd_catalog::{Catalog, Meaning, Program, Tag};
use qd_diagnosis::text;
use qd_watch_evidence::LogEntry;

use super::advice::{self, Configured};
use crate::{
    path::Hop,
    suspect::{Strength, Suspect},
};

/// Returns the meaning of an access line, if it has the program's own reason for a refusal.
pub(super) fn meaning(program: Option<&Program>, entry: &LogEntry) -> Option<Meaning> {
    let request = entry.request.as_ref()?;
    // The client has chosen the text from the method on.
    let (own_words, _) = request.line.split_once(request.method.as_deref()?)?;
    let meaning = Catalog::current().classify(Some(program?), None, own_words);
    (meaning.has(Tag::Rejection) && meaning.reason.is_some()).then_some(meaning)
}

/// Makes a failed response a cause if its line in the access log of `hop` has a reason, and adds the setting.
pub(crate) fn explain(mut suspect: Suspect, hop: &Hop, entry: &LogEntry) -> Suspect {
    let Some(service) = &hop.service else { return suspect };
    let Some(mut meaning) = meaning(service.program(), entry) else {
        return suspect;
    };
    suspect.claim.strength = Strength::Likely;
    suspect.condition.reason = meaning.reason.take().map(|reason| text!("{}", reason));
    let settings = &hop.settings;
    advice::add(
        suspect,
        (&entry.message, &meaning),
        Configured { service, settings },
        &[],
        true,
    )
}
