//! Service discovery: the values of a store's keys under a prefix are the endpoints of a proxy's cluster.
//!
//! The keys are listed after each change and every two seconds, which repairs a missed change or a restarted proxy.
//! While the store is unreachable, the proxy keeps its current endpoints.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::inlet::{Inlet, InletError, InletKind, KeyPage, KeyWatch};
use qd_core::retry::RetryPolicy;

use crate::Bus;
use crate::pipe::Counters;

const RESYNC_INTERVAL: Duration = Duration::from_secs(2);
const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_millis(250), RESYNC_INTERVAL);
const MAX_ENDPOINTS: usize = 1000;

pub(crate) struct Discovery {
    pub(crate) bus: Arc<Bus>,
    pub(crate) counters: Arc<Mutex<Counters>>,
    pub(crate) store: String,
    pub(crate) prefix: Vec<u8>,
    pub(crate) proxy: String,
    pub(crate) cluster: Option<String>,
}

impl Discovery {
    pub(crate) async fn run(self) {
        let (mut watch, mut backoff) = (None, RETRIES.backoff());
        loop {
            let error = self.sync(&mut watch).await.unwrap_or_else(|error| {
                watch = None;
                Some(error.to_string())
            });
            self.counters.lock().trouble = error;
            watch.take_if(|watch| watch.is_closed());
            match &mut watch {
                Some(watch) => {
                    backoff.reset();
                    _ = tokio::time::timeout(RESYNC_INTERVAL, watch.changed()).await;
                }
                None => tokio::time::sleep(backoff.next_delay()).await,
            }
        }
    }

    fn find(&self, name: &str, kind: InletKind, noun: &str) -> Result<Arc<dyn Inlet>, InletError> {
        let inlet = self.bus.find_inlet(name).filter(|inlet| inlet.kind() == kind);
        inlet.ok_or_else(|| InletError::Engine(format!("{noun} `{name}` not found")))
    }

    /// Copies the store's endpoints to the proxy. Returns a warning if any were skipped.
    async fn sync(&self, watch: &mut Option<Box<dyn KeyWatch>>) -> Result<Option<String>, InletError> {
        let store = self.find(&self.store, InletKind::Keys, "store")?;
        let proxy = self.find(&self.proxy, InletKind::Endpoints, "proxy")?;
        // A store that cannot be watched is polled more often instead.
        if watch.is_none() {
            *watch = store.watch(self.prefix.clone()).await.ok();
        }
        let page = store.list(self.prefix.clone(), MAX_ENDPOINTS).await?;
        let update = proxy.set_endpoints(self.cluster.clone(), &page).await?;
        self.counters.lock().delivered += u64::from(update.is_changed);
        let truncated = || format!("only the first {MAX_ENDPOINTS} keys are used");
        Ok(update.warning.or_else(|| page.is_truncated.then(truncated)))
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        if let Some(proxy) = self.bus.find_inlet(&self.proxy) {
            drop(proxy.set_endpoints(self.cluster.clone(), &KeyPage::default()));
        }
    }
}
