//! Sends the dead letters of a sink again.

use std::sync::Arc;

use qd_pipeline_model::{
    BoxFuture, Context, DeadLetters, Delivery, Finalizers, InternalLog, Telemetry, Token, telemetry::DUPLICATE_EVENTS,
};

use crate::{Plan, SinkPlan};

/// The result of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplayStats {
    /// The number of events that the receiver accepted.
    pub delivered: u64,
    /// The number of events that are dead letters again.
    pub rejected: u64,
    /// The number of events that the receiver had already. Their letters are removed.
    pub duplicates: u64,
}

/// A replay that could not be finished. All its letters are still on disk.
#[derive(Debug, thiserror::Error)]
#[error("cannot replay the dead letters of `{sink}`: {reason}")]
pub struct ReplayError {
    sink: Arc<str>,
    reason: String,
}

/// Sends the dead letters of one of the plan's sinks through a new instance of it. The pipeline may be running meanwhile.
/// Fails if the letters cannot be read, the sink cannot be built, or its retries run out.
pub fn replay<'a>(
    plan: &'a Plan,
    sink: &'a SinkPlan,
    log: &'a InternalLog,
) -> BoxFuture<'a, Result<ReplayStats, ReplayError>> {
    Box::pin(async move {
        let id = &sink.common.id;
        let failed = |reason: String| ReplayError {
            sink: id.clone(),
            reason,
        };
        let mut globals = (*plan.globals).clone();
        globals.proxy = sink.proxy.clone();
        let telemetry = Telemetry::new().component(id, "sink", &sink.common.kind);
        let cx = Context {
            id: id.clone(),
            globals: Arc::new(globals),
            telemetry: telemetry.clone(),
            log: log.component(id),
            aborted: Arc::default(),
        };
        let mut claimed = DeadLetters::new(&cx)
            .claim()
            .map_err(|error| failed(error.to_string()))?;
        if !claimed.letters.is_empty() {
            let built = sink.config.build(cx).await.map_err(|error| failed(error.message))?;
            let (report, outcome) = tokio::sync::oneshot::channel();
            let token = Token::new(move |delivery| {
                let _replay_has_failed = report.send(delivery);
            });
            let sent = built
                .sink
                .replay(std::mem::take(&mut claimed.letters), Finalizers::one(token))
                .await;
            sent.map_err(|error| failed(error.0))?;
            if !matches!(outcome.await, Ok(Delivery::Delivered | Delivery::Rejected)) {
                return Err(failed(
                    "some were neither delivered nor stored again, so all are kept".to_owned(),
                ));
            }
        }
        claimed.remove().map_err(|error| failed(error.to_string()))?;
        Ok(ReplayStats {
            delivered: telemetry.counter("component_sent_events_total").get(),
            rejected: telemetry.counter("component_dead_letter_events_total").get(),
            duplicates: telemetry.counter(DUPLICATE_EVENTS).get(),
        })
    })
}
