//! Polls one host, and reconnects when it is lost.

use std::{sync::Arc, time::Duration};

use qd_core::retry::RetryPolicy;
use tokio::sync::{Notify, mpsc, watch};

use super::Event;
use crate::{Host, HostError, HostState, link::Result};

const RECONNECT: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(30));
/// How long the copy of the collector waits for the first result of shell tools.
const FIRST_POLL_TIME: Duration = Duration::from_secs(2);

/// The user's requests to all hosts.
#[derive(Clone, Default)]
pub(super) struct Signals {
    /// Hosts that have failed, or have no collector, try again.
    pub(super) retry: watch::Sender<()>,
    /// Every host starts again.
    pub(super) restart: watch::Sender<()>,
}

pub(super) async fn run(index: usize, host: Arc<Host>, events: mpsc::Sender<Event>, signals: Signals) {
    let (mut retry, mut restart, mut backoff) = (
        signals.retry.subscribe(),
        signals.restart.subscribe(),
        RECONNECT.backoff(),
    );
    let report = async |state: HostState| _ = events.send(Event::Host(index, Box::new(state))).await;
    loop {
        retry.mark_unchanged();
        // It returns `Ok` when the host should start again.
        let poll = async {
            let mut poller = host.poller(false).await?;
            let platform = Arc::clone(&poller.platform);
            let polled = Notify::new();
            let polls = async {
                loop {
                    let state = poller.poll().await?.clone();
                    if state.status.is_settled {
                        backoff.reset();
                    }
                    report(state).await;
                    polled.notify_one();
                    tokio::time::sleep(poller.interval()).await;
                }
            };
            let consent = async {
                let _polled_or_stuck = tokio::time::timeout(FIRST_POLL_TIME, polled.notified()).await;
                host.await_consent(&platform).await;
            };
            let has_failed = platform.program.is_err() && !platform.needs_copy || host.sudo_failure().is_some();
            tokio::select! {
                result = polls => result,
                () = consent, if platform.needs_copy => return Result::Ok(()),
                _ = retry.changed(), if has_failed => Ok(()),
            }?;
            host.forget_platform().await;
            Ok(())
        };
        let result = tokio::select! {
            result = poll => result,
            _ = restart.changed() => Ok(()),
        };
        let Err(error) = result else { continue };
        retry.mark_unchanged();
        report(host.down_state(error.to_string())).await;
        host.forget_platform().await;
        tokio::select! {
            // Failed logins lock accounts.
            () = tokio::time::sleep(backoff.next_delay()), if !matches!(error, HostError::Login(_)) => {}
            _ = retry.changed() => backoff.reset(),
        }
    }
}
