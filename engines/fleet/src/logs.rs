//! Runs a query on a host's logs.

use qd_fleet_collector::{
    logs::{MAX_GROUPS, MAX_NOTES},
    protocol::{LogQuery, MAX_ENTRY_BYTES, MAX_TEXT_BYTES, Message, Request, clip},
};
use tokio::sync::mpsc::Sender;

use crate::{
    Host, HostError,
    link::{Backend, Budget, Result},
    printable,
};

/// Applies the limits that an honest collector keeps to.
pub(crate) fn bound(message: &mut Message) {
    match message {
        Message::Entry(entry) => {
            // The collector's own cut adds an ellipsis.
            entry.is_cut |= clip(&mut entry.text, MAX_ENTRY_BYTES + 3) | clip(&mut entry.body, MAX_ENTRY_BYTES + 3);
            clip(&mut entry.source, MAX_TEXT_BYTES);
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
        }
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
        let (backend, platform) = self.start().await?;
        (query.host, query.now) = (self.target.name.clone(), crate::now());
        let zone = jiff::tz::TimeZone::system();
        let offset = || jiff::Zoned::now().strftime("%:z").to_string();
        query.zone = zone.iana_name().map_or_else(offset, str::to_owned);
        let mut collector = match backend {
            Backend::Collector(collector) => collector,
            Backend::Shell(channel) => {
                let reason = platform.program.clone().err().unwrap_or_default();
                return self.query_with_shell(channel, query, &reason, results).await;
            }
        };
        query.clock_offset = collector.clock.offset();
        let correction = correction(query.clock_offset);
        let (follows, mut budget, mut groups) = (query.follows, Budget::new(self.shared.settings.timeout), 0);
        collector.stream(&Request::Logs(Box::new(query))).await?;
        loop {
            let mut message = budget.spend(collector.receive()).await?;
            bound(&mut message);
            match &mut message {
                Message::Group(_) if groups == MAX_GROUPS => {
                    return Err(HostError::Request(format!(
                        "the host sent more than {MAX_GROUPS} groups"
                    )));
                }
                Message::Group(_) => groups += 1,
                Message::Summary(summary) => {
                    summary.warnings.extend(correction.clone());
                    budget = Budget::new(None);
                }
                Message::Entry(_) | Message::Skipped { .. } => {}
                _ => continue,
            }
            let is_last = !follows && matches!(message, Message::Summary(_));
            if results.send(message).await.is_err() || is_last {
                return Ok(());
            }
        }
    }
}
