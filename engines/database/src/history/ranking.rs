//! Ranks statements by the number of samples in which they were running.

use std::{collections::HashMap, sync::Arc};

use super::{
    HistoryError,
    decode::{Decoder, stored_statement},
    format::Row,
};
use crate::model::{StatementLoad, StatementSource, Statements};

const MAX_STATEMENTS: usize = 500;
/// The limit on the distinct statements of a minute, each of which takes far more memory than its row.
const MAX_TALLIES: usize = 200_000;

type Counts = HashMap<Arc<str>, u32>;

/// The sightings of one statement in one database.
#[derive(Default)]
struct Tally {
    sessions: u32,
    waits: Counts,
    clients: Counts,
}

#[derive(Default)]
pub(super) struct Ranking {
    samples: u32,
    /// By statement and database.
    tallies: HashMap<(Arc<str>, Arc<str>), Tally>,
}

/// Returns the commonest text, unless that is empty. Of equally common ones, it is always the same.
fn commonest(counts: &Counts) -> Option<String> {
    let (text, _) = counts.iter().max_by_key(|(text, count)| (**count, *text))?;
    (!text.is_empty()).then(|| text.to_string())
}

impl Ranking {
    pub(super) fn add_sample(&mut self, decoder: &Decoder, rows: &[Row]) -> Result<(), HistoryError> {
        self.samples += 1;
        let text = |id| decoder.text(id).cloned();
        for row in rows.iter().filter(|row| row.is_active) {
            let statement = text(row.statement)?;
            if statement.is_empty() {
                continue;
            }
            let client = decoder.client(row)?;
            let tally = self.tallies.entry((statement, text(client.database)?)).or_default();
            tally.sessions += 1;
            *tally.waits.entry(text(row.wait)?).or_default() += 1;
            let name = text(client.origin.unwrap_or(client.label))?;
            *tally.clients.entry(name).or_default() += 1;
        }
        if self.tallies.len() > MAX_TALLIES {
            return Err(HistoryError::TooLarge);
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<Statements, HistoryError> {
        let mut tallies = Vec::from_iter(&self.tallies);
        tallies.sort_unstable_by_key(|(key, tally)| (std::cmp::Reverse(tally.sessions), *key));
        let mut rows = Vec::new();
        for ((statement, database), tally) in tallies.into_iter().take(MAX_STATEMENTS) {
            rows.push(StatementLoad {
                statement: stored_statement(statement)?,
                database: database.to_string(),
                load: f64::from(tally.sessions) / f64::from(self.samples),
                wait: commonest(&tally.waits),
                client: commonest(&tally.clients),
                ..StatementLoad::default()
            });
        }
        Ok(Statements {
            source: StatementSource::Samples,
            seconds: f64::from(self.samples),
            rows,
        })
    }
}
