//! Runs a query on what shell tools copy, and repeats it on new lines.

use std::time::Duration;

use qd_fleet_collector::{
    logs,
    protocol::{LogQuery, LogSummary, Message, NoticeKind},
};
use qd_logs_view::remote::HostZone;
use tokio::sync::mpsc::Sender;

use super::{MAX_LISTING_BYTES, Reader};
use crate::{
    Host, HostError,
    follow::QueryState,
    link::{Budget, Channel, ClockEstimate, Result, SETUP_TIMEOUT},
    poll::read_clock,
};

const FOLLOW_INTERVAL: Duration = Duration::from_secs(3);

impl Host {
    pub(crate) async fn query_with_shell(
        &self,
        mut channel: Channel,
        mut query: LogQuery,
        reason: &str,
        state: &mut QueryState,
        results: &Sender<Message>,
    ) -> Result<()> {
        let (mut clock, mut summary) = (ClockEstimate::default(), LogSummary::default());
        for _ in 0..3 {
            read_clock(&mut channel, &mut clock).await?;
        }
        query.clock_offset = clock.offset();
        summary.warnings.push(format!("read with shell tools: {reason}"));
        summary.warnings.extend(crate::logs::correction(query.clock_offset));
        let HostZone { zone, warning, .. } =
            HostZone::parse(&channel.run(HostZone::SCRIPT, MAX_LISTING_BYTES, SETUP_TIMEOUT).await?);
        summary
            .warnings
            .extend(warning.filter(|_| query.settings.iter().all(|(key, _)| key != "timezone")));
        let mut reader = match state.reader.clone() {
            Some(reader) => Reader {
                is_resuming: true,
                ..reader
            },
            None => {
                crate::logs::skip_gap(&mut query, state, &mut summary);
                Reader::new(&mut channel, &query, &mut summary).await?
            }
        };
        let (mut has_warned, mut reported) = (false, Vec::new());
        loop {
            if !reader.is_first {
                query.limit = None;
                query.tail = query.max_rate.map(|rate| rate * FOLLOW_INTERVAL.as_secs() as usize);
            }
            // Only a connection's first read is large.
            let is_first = reader.is_first || reader.is_resuming;
            let permit = if is_first {
                self.shared.shell_queries.acquire().await.ok()
            } else {
                None
            };
            let mut budget = Budget::new(self.shared.settings.timeout);
            let texts = budget
                .spend(reader.read(&mut channel, query.follows, &mut summary))
                .await?;
            state.reader = Some(reader.clone());
            let (summary, mut messages) = (std::mem::take(&mut summary), Vec::new());
            // A file is absent for a moment during its rotation, and cuts are reported as skipped lines.
            let is_lasting = |text: &&String| !text.ends_with("not found") && !text.ends_with("without the collector");
            for text in summary.omissions.iter().filter(is_lasting) {
                if state.reconnects && !is_first && !reported.contains(text) {
                    state
                        .deliver(
                            Message::notice(NoticeKind::Omission, crate::printable(text.as_bytes())),
                            results,
                        )
                        .await;
                }
            }
            reported.clone_from(&summary.omissions);
            if is_first || !texts.is_empty() {
                let (query, zone) = (query.clone(), zone.clone());
                let run = move || logs::run_on_copies(&query, texts, zone, summary, &mut messages).map(|()| messages);
                let result = tokio::task::spawn_blocking(run)
                    .await
                    .map_err(|error| error.to_string());
                messages = result
                    .and_then(|result| result.map_err(|error| error.to_string()))
                    .map_err(HostError::Request)?;
            }
            // The reader of the results may wait for another host, which waits for this permit.
            drop(permit);
            let entries = messages.len().saturating_sub(1) as u64;
            for mut message in messages {
                crate::logs::bound(&mut message);
                let message = match message {
                    Message::Summary(summary) if !is_first => {
                        let impossible = summary.mistake.as_ref().filter(|text| summary.omissions.contains(text));
                        if let Some(text) = impossible.filter(|_| state.reconnects && !has_warned) {
                            has_warned = state.deliver(Message::notice(NoticeKind::Warning, text), results).await;
                        }
                        let lost = summary
                            .omissions
                            .iter()
                            .filter(|text| text.ends_with("without the collector"));
                        let lines @ 1.. = summary.matched.saturating_sub(entries) + lost.count() as u64 else {
                            continue;
                        };
                        Message::Skipped { lines }
                    }
                    other => other,
                };
                if !state.deliver(message, results).await {
                    return Ok(());
                }
            }
            if !query.follows {
                return Ok(());
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }
}
