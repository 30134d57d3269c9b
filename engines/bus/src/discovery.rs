//! Service discovery: the values of a store's keys below a prefix are the endpoints of a proxy's cluster.
//!
//! A value is `host:port`, or `host:port WEIGHT`. The keys are listed whenever one changes and every two seconds besides, so
//! that a watch that missed something, or a proxy that was started again, is put right. While the store does not answer the
//! proxy keeps what it has; without a usable key it goes back to the endpoints it was configured with.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use qd_core::Receiver;
use qd_kv_view::{Answer, Change, Command, Keyspace, List, Row};
use qd_proxy::engine::{Command as ProxyCommand, Discovered, Reply};
use qd_proxy::plan::Address;

use crate::pipe::{Counters, ask};
use crate::{Bus, Inlet};

const RESYNC: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(250);
/// The most endpoints.
const MOST: usize = 1000;

pub(crate) struct Discovery {
    pub(crate) bus: Arc<Bus>,
    pub(crate) counters: Arc<Mutex<Counters>>,
    pub(crate) store: String,
    pub(crate) prefix: Vec<u8>,
    pub(crate) proxy: String,
    pub(crate) cluster: Option<String>,
}

fn endpoint(value: &[u8]) -> Option<(Address, u32)> {
    let mut words = std::str::from_utf8(value).ok()?.split_whitespace();
    // Whoever may write a key must not get at this machine's unix sockets by it.
    let address = Address::parse(words.next()?).filter(|a| matches!(a, Address::Tcp(..)))?;
    let weight = words
        .next()
        .map_or(Some(1), |w| w.parse().ok().filter(|w| (1..=1000).contains(w)))?;
    words.next().is_none().then_some((address, weight))
}

impl Discovery {
    pub(crate) async fn run(self) {
        let mut watch = None;
        loop {
            let trouble = self.sync(&mut watch).await.unwrap_or_else(|why| {
                watch = None;
                Some(why)
            });
            self.counters.lock().trouble = trouble;
            match &mut watch {
                Some(changes) if !changes.is_finished() => {
                    let _ = tokio::time::timeout(RESYNC, changes.recv()).await;
                    while changes.try_recv().is_some() {}
                }
                _ => {
                    watch = None;
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    fn command(&self, endpoints: Vec<(Address, u32)>) -> ProxyCommand {
        ProxyCommand::Discovered(Discovered {
            cluster: self.cluster.clone(),
            endpoints,
        })
    }

    /// Gives the proxy what the store has; answers what had to be passed over.
    async fn sync(&self, watch: &mut Option<Receiver<Change>>) -> Result<Option<String>, String> {
        let Some(Inlet::Store(store)) = self.bus.inlet(&self.store) else {
            return Err(format!("there is no store called {}", self.store));
        };
        let Some(Inlet::Proxy(proxy)) = self.bus.inlet(&self.proxy) else {
            return Err(format!("there is no proxy called {}", self.proxy));
        };
        let (space, prefix) = (Keyspace::Versioned, self.prefix.clone());
        // A store that cannot be watched is only listed, more often.
        if watch.is_none()
            && let Ok(Answer::Watching(watching)) = ask(
                &*store,
                Command::Watch {
                    space,
                    prefix: prefix.clone(),
                },
            )
            .await
        {
            *watch = Some(watching.changes);
        }
        let list = Command::List(List {
            space,
            prefix,
            limit: MOST,
            ..List::default()
        });
        let Answer::Page(page) = ask(&*store, list).await? else {
            return Err("the store did not list its keys".to_owned());
        };
        let mut passed = page.next.map(|_| format!("only the first {MOST} keys are used"));
        let mut endpoints: Vec<(Address, u32)> = Vec::new();
        for row in page.rows {
            let Row::Key(entry) = row else { continue };
            match endpoint(&entry.value) {
                Some(new) if endpoints.iter().any(|(known, _)| *known == new.0) => {}
                Some(new) => endpoints.push(new),
                None => passed = Some(format!("the value of {} is not host:port", entry.key.escape_ascii())),
            }
        }
        match proxy.ask(self.command(endpoints)).await.map_err(|e| e.to_string())? {
            Reply::Done(true) => self.counters.lock().delivered += 1,
            Reply::Refused(why) => passed = Some(why),
            _ => {}
        }
        Ok(passed)
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        if let Some(Inlet::Proxy(proxy)) = self.bus.inlet(&self.proxy) {
            drop(proxy.call(self.command(Vec::new())));
        }
    }
}
