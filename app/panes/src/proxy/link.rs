//! What ties a proxy pane to the rest of the session: the flow of a record, its end of pipes, its export, and the probe.

use std::time::Duration;

use qd_core::{Record, Timestamp, Value};
use qd_proxy::export::{har_entry, har_file};
use tokio::io::AsyncWriteExt as _;

use super::{ProxyPane, View, book::Seen, detail::Detail};
use crate::{Export, Refused};

/// The pause between two probes, and before the first: the tap is there by then.
const PROBE: Duration = Duration::from_secs(10);
const FIRST_PROBE: Duration = Duration::from_millis(500);

/// When a flow ended, which is the time of its record; of one that goes on, when it began.
pub(super) fn ended(seen: &Seen) -> Timestamp {
    seen.told()
        .started
        .after(seen.more().timings.map(|t| t.end).unwrap_or_default())
}

impl ProxyPane {
    pub(crate) fn inlet(&self) -> qd_bus::Inlet {
        qd_bus::Inlet::Proxy(self.handle.clone())
    }

    pub(super) fn open_record(&mut self, record: &Record) -> Result<(), Refused> {
        self.follow_moment();
        let Some(Value::Uint(id)) = record.get("flow") else {
            self.show(View::Endpoints);
            return Ok(());
        };
        self.set_filter("").map_err(Refused)?;
        // Numbers begin anew with each life of the proxy.
        let is = |seen: &&std::sync::Arc<Seen>| {
            seen.flow.as_ref().is_some_and(|f| f.id == *id) && ended(seen) == record.wall()
        };
        let found = self.shown.iter().find(is).map(|seen| (View::Live, seen.seq));
        let found = found.or_else(|| self.errors.iter().find(is).map(|seen| (View::Errors, seen.seq)));
        let (view, seq) =
            found.ok_or_else(|| Refused("the pane no longer has this flow; its record has".to_owned()))?;
        self.show(view);
        (self.follow, self.at, self.detail) = (false, Some(seq), Some(Detail::default()));
        Ok(())
    }

    pub(super) fn har_between(&self, from: Timestamp, to: Timestamp) -> Export {
        let book = self.book.clone();
        Box::new(move || {
            let file = har_file(
                book.all()
                    .iter()
                    .filter(|f| (from..=to).contains(&f.started))
                    .map(har_entry),
            );
            file.map(|file| file.value.into_bytes()).map_err(|e| e.to_string())
        })
    }

    /// Fetches a path through the first listener at a pace, as any client does: the whole way is seen to work.
    pub(super) fn probe(&mut self, path: &str) -> Result<(), Refused> {
        if !path.starts_with('/') || !path.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(Refused(
                "the `probe` of a proxy pane is a path, such as /healthz".to_owned(),
            ));
        }
        let (handle, path) = (self.handle.clone(), path.to_owned());
        let task = self.runtime.spawn(async move {
            handle.wait_state(qd_core::EngineState::is_running).await;
            tokio::time::sleep(FIRST_PROBE).await;
            loop {
                let address = handle
                    .snapshot()
                    .listeners
                    .first()
                    .map(|l| l.address.clone())
                    .unwrap_or_default();
                let fetch = async {
                    let mut stream = tokio::net::TcpStream::connect(&address).await?;
                    let head = format!(
                        "GET {path} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: qd-probe\r\nConnection: close\r\n\r\n"
                    );
                    stream.write_all(head.as_bytes()).await?;
                    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
                };
                // What came of it is a flow.
                let _ = tokio::time::timeout(PROBE, fetch).await;
                tokio::time::sleep(PROBE).await;
            }
        });
        self.prober = Some(task.abort_handle());
        Ok(())
    }
}
