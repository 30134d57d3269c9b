//! Finds what the failing or slow requests of the worst route have in common.

use std::time::Duration;

use memchr::memmem::Finder;
use qd_catalog::Program;
use qd_core::{TimeContext, Timestamp};
use qd_history::{Comparison, Difference, Outcome, Source};
use qd_logs_compare::{Observation, Sample, Selection};
use qd_logs_entry::ScannedEntry;

use crate::LoggedWork;

const MAX_ENTRIES: usize = 2000;

/// The requests that make a route worse.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Outcome(Outcome),
    SlowerThan(Duration),
}

/// A sample of one route's requests. The verdict names the route, so only a difference within it is news.
pub struct CommonFields {
    /// The source whose entries it takes.
    pub source: Source,
    /// It is `None` if only all routes together are worse.
    route: Option<String>,
    /// Finds a word that each entry of the route contains.
    route_word: Finder<'static>,
    fault: Fault,
    sample: Sample,
}

/// Returns the longest word of a route's path that is no placeholder. No format escapes ASCII letters or digits.
fn literal_word(route: &str) -> &str {
    let segments = route.split('/').skip(1).filter(|segment| !segment.contains('{'));
    let words = segments.flat_map(|segment| segment.split(|c: char| !c.is_ascii_alphanumeric()));
    words.max_by_key(|word| word.len()).unwrap_or_default()
}

impl CommonFields {
    /// Returns `None` unless a route is worse.
    pub fn new(comparison: &Comparison) -> Option<Self> {
        let route = comparison.routes.iter().find(|route| route.is_worse());
        let worst = route.unwrap_or(&comparison.total);
        let fault = match worst.differences.iter().find(|difference| difference.is_regression())? {
            Difference::Slower { before, after, .. } => {
                // The geometric mean lies between the two, whatever their ratio.
                Fault::SlowerThan(Duration::try_from_secs_f64((before * after).sqrt().max(after / 10.0)).ok()?)
            }
            Difference::SlowerByRatio { .. } => return None,
            Difference::Rejects { .. } => Fault::Outcome(Outcome::Rejected),
            _ => Fault::Outcome(Outcome::Failed),
        };
        Some(Self {
            source: worst.source.clone(),
            route: route.map(|route| route.route.clone()),
            route_word: Finder::new(route.map_or("", |route| literal_word(&route.route))).into_owned(),
            fault,
            sample: Sample::new(MAX_ENTRIES),
        })
    }

    fn includes(&self, route: &str) -> bool {
        self.route.as_ref().is_none_or(|own| match own.strip_suffix('*') {
            Some(parent) => route.starts_with(parent),
            None => own == route,
        })
    }

    /// Returns a test that rules out most entries of other routes without parsing them.
    pub(crate) fn prefilter(&self) -> impl Fn(&ScannedEntry<'_>) -> bool + use<> {
        let word = self.route_word.clone();
        move |entry| word.find(entry.raw()).is_some()
    }

    /// Adds an entry of the later side.
    pub fn add(&mut self, entry: &ScannedEntry<'_>, writer: Option<&'static Program>) {
        if self.route_word.find(entry.raw()).is_none() {
            return;
        }
        let Some(work) = LoggedWork::from_entry(entry, writer).filter(|work| self.includes(&work.route)) else {
            return;
        };
        let is_selected = match (self.fault, work.duration) {
            (Fault::Outcome(outcome), _) => work.outcome == outcome,
            (Fault::SlowerThan(limit), Some(duration)) => duration > limit,
            (Fault::SlowerThan(_), None) => return,
        };
        entry.read(|entry| {
            // The failures of the restart would be found as a burst.
            self.sample.add_with(is_selected, || Observation {
                time: None,
                ..Observation::from_entry(entry)
            });
        });
    }

    /// Returns a sentence on the strongest difference that is no symptom.
    pub fn sentence(&self) -> Option<String> {
        let (adjective, tested) = match self.fault {
            Fault::Outcome(Outcome::Rejected) => ("rejected", "status"),
            Fault::Outcome(_) => ("failing", "status"),
            Fault::SlowerThan(_) => ("slow", "duration"),
        };
        let selection = Selection::by_outcome(&[tested], TimeContext::utc(Timestamp::default()));
        let comparison = self.sample.compare(&selection, &|| false).ok()?;
        let finding = comparison.findings.iter().find(|finding| !finding.is_symptom)?;
        let route = self
            .route
            .as_ref()
            .map(|route| format!(" to {route}"))
            .unwrap_or_default();
        Some(format!("Of the {adjective} requests{route}, {}.", finding.sentence()))
    }
}

#[cfg(test)]
mod tests {
    use super::literal_word;

    #[test]
    fn the_word_of_a_route_is_in_each_of_its_entries() {
        for (route, word) in [
            ("GET /account/{id}/my-orders", "account"),
            ("GET /v1/{date}", "v1"),
            ("GET /static/*", "static"),
            ("OPTIONS /", ""),
            ("job SendReceipt", ""),
        ] {
            assert_eq!(literal_word(route), word, "{route}");
        }
    }
}
