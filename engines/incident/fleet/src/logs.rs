//! Runs a query on a host's logs.

use qd_fleet_collector::{
    logs::{MAX_GROUPS, MAX_NOTES},
    protocol::{
        LogOutput, LogQuery, LogSummary, MAX_ENTRY_BYTES, MAX_ENTRY_SECRETS, MAX_STATS_BYTES, MAX_TEXT_BYTES, Message,
        Request, clip,
    },
};
use tokio::sync::mpsc::Sender;

use crate::{
    Host, HostError,
    follow::QueryState,
    link::{Backend, Budget, Collector, Result},
    printable,
};

/// Applies the limits that an honest collector keeps to.
pub(crate) fn bound(message: &mut Message) {
    match message {
        Message::Entry(entry) => {
            // The collector's own cut adds an ellipsis.
            entry.is_cut |= clip(&mut entry.text, MAX_ENTRY_BYTES + 3) | clip(&mut entry.body, MAX_ENTRY_BYTES + 3);
            clip(&mut entry.source, MAX_TEXT_BYTES);
            entry.secrets.truncate(MAX_ENTRY_SECRETS);
            entry
                .secrets
                .retain(|secret| !secret.is_empty() && entry.text.contains(secret.as_str()));
        }
        Message::Summary(summary) => {
            for notes in [&mut summary.omissions, &mut summary.warnings] {
                *notes = notes
                    .iter()
                    .take(MAX_NOTES)
                    .map(|note| printable(note.as_bytes()))
                    .collect();
            }
            summary.mistake = summary.mistake.as_ref().map(|text| printable(text.as_bytes()));
            summary.explanation = summary.explanation.as_ref().map(|text| printable(text.as_bytes()));
        }
        Message::Notice { text, .. } => *text = printable(text.as_bytes()),
        _ => {}
    }
}

/// Returns the warning about a clock that is so far off that the times in the text would mislead.
pub(crate) fn correction(offset: i64) -> Option<String> {
    let text = || {
        format!(
            "its clock is off by {}; times are corrected, but not in the text",
            crate::offset_text(offset)
        )
    };
    (offset.unsigned_abs() >= 1_000_000_000).then(text)
}

impl Host {
    /// Sends the entries or groups, then the summary, and then new entries if the query follows. It sets the query's host,
    /// time and clock offset, and returns early when the receiver is dropped.
    pub async fn query_logs(&self, mut query: LogQuery, results: &Sender<Message>) -> Result<()> {
        self.run_query(&mut query, &mut QueryState::default(), results).await
    }

    /// Runs a query, or continues it, for as long as the connection lasts.
    pub(crate) async fn run_query(
        &self,
        query: &mut LogQuery,
        state: &mut QueryState,
        results: &Sender<Message>,
    ) -> Result<()> {
        if state.reader.is_some() {
            return self
                .query_with_shell(self.prepare().await?.0, query.clone(), "", state, results)
                .await;
        }
        let (backend, platform) = self.start().await?;
        if !state.has_started {
            self.complete(query);
        }
        let collector = match backend {
            Backend::Collector(collector) => collector,
            Backend::Shell(channel) => {
                let reason = platform.program.clone().err().unwrap_or_default();
                return self
                    .query_with_shell(channel, query.clone(), &reason, state, results)
                    .await;
            }
        };
        let (mut current, mut notes) = (query.clone(), LogSummary::default());
        current.has_checkpoints = state.reconnects;
        match &state.checkpoint {
            Some(checkpoint) => (current.resume, current.tail, current.limit) = (Some(checkpoint.clone()), None, None),
            None => skip_gap(&mut current, state, &mut notes),
        }
        self.query_collector(collector, current, notes, state, results).await
    }

    /// Sets what a query takes from this host and this machine.
    fn complete(&self, query: &mut LogQuery) {
        (query.host, query.now) = (self.target.name.clone(), crate::now());
        let zone = jiff::tz::TimeZone::system();
        let offset = || jiff::ZonedDateTime::now().strftime("%:z").to_string();
        query.zone = zone.iana_name().map_or_else(offset, str::to_owned);
        for (key, value) in &mut query.settings {
            if key == "timezone" && value == "local" {
                value.clone_from(&query.zone);
            }
        }
        if let LogOutput::Stats(stats) = &mut query.output {
            stats.constants.insert("host".to_owned(), query.host.clone());
        }
    }

    /// Delivers a collector's results, and adds `notes` to its summary.
    async fn query_collector(
        &self,
        mut collector: Collector,
        mut query: LogQuery,
        mut notes: LogSummary,
        state: &mut QueryState,
        results: &Sender<Message>,
    ) -> Result<()> {
        query.clock_offset = collector.clock.offset();
        notes.warnings.extend(correction(query.clock_offset));
        let mut budget = Budget::new(self.shared.settings.timeout.filter(|_| !state.has_started));
        let (follows, mut groups, mut stats_bytes) = (query.follows, 0, 0);
        collector.stream(&Request::Logs(Box::new(query))).await?;
        loop {
            let mut message = budget.spend(collector.receive()).await?;
            match &mut message {
                Message::Group(_) if groups == MAX_GROUPS => {
                    return Err(HostError::Request(format!(
                        "the host sent more than {MAX_GROUPS} groups"
                    )));
                }
                Message::Group(_) => groups += 1,
                Message::StatsChunk { text } if stats_bytes + text.len() > MAX_STATS_BYTES => {
                    let limit = qd_core::Bytes(MAX_STATS_BYTES as u64);
                    return Err(HostError::Request(format!(
                        "the host sent more than {limit} of statistics"
                    )));
                }
                Message::StatsChunk { text } => stats_bytes += text.len(),
                Message::Summary(summary) => {
                    summary.warnings.splice(..0, notes.warnings.drain(..));
                    summary.omissions.splice(..0, notes.omissions.drain(..));
                    budget = Budget::new(None);
                }
                Message::Checkpoint(_) | Message::Notice { .. } if state.reconnects => {}
                Message::Entry(_) | Message::Skipped { .. } => {}
                _ => continue,
            }
            bound(&mut message);
            let is_last = !follows && matches!(message, Message::Summary(_));
            if !state.deliver(message, results).await || is_last {
                return Ok(());
            }
        }
    }
}

/// Makes a query that has started, and has no usable position, continue with new entries only.
pub(crate) fn skip_gap(query: &mut LogQuery, state: &mut QueryState, summary: &mut LogSummary) {
    if state.has_started {
        (query.tail, query.now, state.checkpoint) = (Some(0), crate::now(), None);
        let text = "entries from while the connection was lost are missing: the query cannot be resumed";
        summary.omissions.push(text.to_owned());
    }
}
