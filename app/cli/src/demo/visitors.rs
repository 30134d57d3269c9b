//! The demo's traffic and its fault. The responses to checkouts decide whether the incident is solved.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use qd_http::{client, pages::Request};
use tokio::{net::TcpStream, task::spawn_blocking, time::sleep};

use super::{Addresses, Scenario, programs, samples};

const INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BODY_BYTES: usize = 64 << 10;
/// The shop works for this long before the fault, so that the panes and the write-up have something to compare with.
const HEALTHY_TIME: Duration = Duration::from_secs(4);
/// The checkouts in a row that must succeed. Those that were sent before a repair may still fail after the first.
const RECOVERY_CHECKOUTS: u32 = 5;
const CHECKOUT: (&str, &str) = ("POST", "/checkout");
const REQUESTS: [(&str, &str); 5] = [
    ("GET", "/products"),
    CHECKOUT,
    ("GET", "/products/7"),
    CHECKOUT,
    ("GET", "/invoice"),
];

/// The state of the shop, as its visitors see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// No checkout has failed yet.
    Healthy,
    Failing,
    Recovered,
}

/// The number of checkouts that have succeeded since the last failure, once there has been one.
#[derive(Default)]
pub(super) struct Progress(Mutex<Option<u32>>);

impl Progress {
    fn add_checkout(&self, has_succeeded: bool) {
        let mut successes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *successes = if has_succeeded {
            successes.map(|count| count.saturating_add(1))
        } else {
            Some(0)
        };
    }

    pub(super) fn phase(&self) -> Phase {
        match *self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            None => Phase::Healthy,
            Some(RECOVERY_CHECKOUTS..) => Phase::Recovered,
            Some(_) => Phase::Failing,
        }
    }
}

/// Sends requests until its runtime is dropped, and causes the scenario's fault once the shop has worked for a while.
pub(super) async fn run(dir: PathBuf, addresses: Addresses, scenario: Scenario, progress: Arc<Progress>) {
    // A request that arrives before its server listens would be an incident of its own.
    let servers = [addresses.store, Some(addresses.shop), addresses.proxy];
    for address in servers.into_iter().flatten() {
        while TcpStream::connect(address).await.is_err() {
            sleep(INTERVAL).await;
        }
    }
    tokio::spawn(async move {
        sleep(HEALTHY_TIME).await;
        while !spawn_fault(&dir, addresses, scenario).await {
            sleep(HEALTHY_TIME).await;
        }
    });
    for request in REQUESTS.into_iter().cycle() {
        let progress = Arc::clone(&progress);
        tokio::spawn(async move {
            let response = tokio::time::timeout(REQUEST_TIMEOUT, send(addresses.entry(), request)).await;
            if request == CHECKOUT {
                progress.add_checkout(matches!(response, Ok(Ok(200))));
            }
        });
        sleep(INTERVAL).await;
    }
}

/// Causes the fault on a thread that may block. Returns whether that has worked.
async fn spawn_fault(dir: &Path, addresses: Addresses, scenario: Scenario) -> bool {
    let dir = dir.to_owned();
    let cause = move || match (scenario, addresses.store) {
        (Scenario::Store, Some(store)) => ["2", "3"].iter().all(|node| programs::kill_node(&dir, store, node)),
        _ => samples::break_shop_config(&dir).is_ok(),
    };
    spawn_blocking(cause).await.unwrap_or(false)
}

/// Returns the status of the response.
async fn send(server: SocketAddr, (method, path): (&str, &str)) -> Result<u16, client::ClientError> {
    let request = Request::builder().method(method).uri(path);
    let request = request
        .header("Host", server.to_string())
        .body(Vec::<u8>::new().into())?;
    let mut connection = client::connect(TcpStream::connect(server).await?).await?;
    let (status, _) = client::send(&mut connection, request, MAX_BODY_BYTES).await?;
    Ok(status.as_u16())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_needs_a_failure_and_then_a_series_of_successes() {
        let progress = Progress::default();
        let phase_after = |checkouts: &[bool]| {
            for has_succeeded in checkouts {
                progress.add_checkout(*has_succeeded);
            }
            progress.phase()
        };
        assert_eq!(phase_after(&[true; 9]), Phase::Healthy);
        assert_eq!(phase_after(&[false, true, true, true, true]), Phase::Failing);
        assert_eq!(phase_after(&[true]), Phase::Recovered);
        assert_eq!(phase_after(&[false]), Phase::Failing);
    }
}
