//! The proxy within a session: who may connect, and how connections survive an upgrade.
//!
//! A plain HTTP/1 connection is passed to the next server between two requests. TLS and HTTP/2 keep state in this
//! process, so they end in order instead: with `Connection: close` or GOAWAY.

use std::{
    future::{pending, poll_fn},
    os::fd::AsFd,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use qd_os::{access::Access, handover};
use qd_proxy_wire::KnownHeader;

use crate::{
    net::io::{Conn, Io},
    observe::flow::Flow,
    state::{context::ConnCx, shared::Shared},
};

/// A request that has run for this long is taken for a stream that would outlast the drain.
const LONG_REQUEST: Duration = Duration::from_secs(10);

/// Settings of a proxy that runs in a pane. The default is that of a standalone proxy.
#[derive(Debug, Clone, Default)]
pub struct SessionOptions {
    pub(crate) scope: Option<String>,
    pub(crate) access: Access,
    pub(crate) admin_access: Access,
    /// The current run of the proxy, shared between clones.
    pub(crate) running: Arc<Mutex<Weak<Shared>>>,
    pub(crate) workers: crate::workers::Workers,
    pub(crate) capture_size: Arc<arc_swap::ArcSwapOption<usize>>,
}

impl SessionOptions {
    /// Creates options for the current [`handover::scope`], with the access to the listeners and to the admin port.
    pub fn new(access: Access, admin_access: Access) -> Self {
        Self {
            scope: handover::scope(),
            access,
            admin_access,
            ..Self::default()
        }
    }

    /// Sets the bytes that new flows store of each body, for all readers of bodies. With `None` the readers choose.
    /// Returns the previous value.
    pub fn set_capture_size(&self, bytes: Option<usize>) -> Option<usize> {
        self.capture_size.swap(bytes.map(Arc::new)).as_deref().copied()
    }

    /// Describes traffic that an upgrade can neither drain nor hand over. Flows are seen only while a tap is open.
    pub fn upgrade_blocker(&self) -> Option<String> {
        let shared = self.running.lock().upgrade()?;
        if let Some(blocker) = self.workers.upgrade_blocker() {
            return Some(blocker);
        }
        let going = shared
            .taps
            .add(crate::observe::tap::TapRequest { queue: 1, body: 0 })
            .going();
        going.list(Duration::ZERO, usize::MAX).iter().find_map(|flow| {
            let kind = undrainable(flow)?;
            Some(format!("{kind} on listener `{}` would be cut off", flow.listener))
        })
    }
}

fn undrainable(flow: &Flow) -> Option<String> {
    let content_type = flow
        .response()
        .and_then(|head| head.fields.first(KnownHeader::ContentType));
    if flow.held().is_some() {
        Some("a held request".to_owned())
    } else if flow.version == "TCP" || flow.request().method() == b"CONNECT" {
        Some("an open TCP tunnel".to_owned())
    } else if flow.status() == Some(101) {
        Some("an open WebSocket or other upgraded connection".to_owned())
    } else if content_type.is_some_and(|value| value.starts_with(b"text/event-stream")) {
        Some("an open event stream".to_owned())
    } else {
        let age = flow.elapsed();
        (age >= LONG_REQUEST).then(|| format!("a request that has run for {} s", age.as_secs()))
    }
}

/// The point at which serving a connection starts or resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No byte has been processed.
    New,
    /// Between two HTTP/1 requests.
    Http1,
}

impl Phase {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Phase::New => "new",
            Phase::Http1 => "http1",
        }
    }
}

/// The fate of a draining connection once it has no request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainMode {
    Close,
    /// It is closed after [`handover::IDLE_GRACE`], or after one more request.
    CloseAfterGrace,
    HandOver,
}

impl ConnCx {
    /// Returns `None` unless the connection is draining.
    pub(crate) fn drain_mode(&self) -> Option<DrainMode> {
        self.entry.is_draining().then(|| {
            if !self.slot.handing_over.load(Ordering::Acquire) {
                DrainMode::Close
            } else if self.tls || self.destination.is_some() || !self.slot.state.load().plan.preamble_from.is_empty() {
                DrainMode::CloseAfterGrace
            } else {
                DrainMode::HandOver
            }
        })
    }

    /// Returns whether a response may leave the connection open.
    pub(crate) fn may_keep_alive(&self) -> bool {
        matches!(self.drain_mode(), None | Some(DrainMode::HandOver))
    }

    /// Resolves when an upgrade can no longer wait for a silent client.
    pub(crate) async fn handover_due(&self) {
        poll_fn(|task| self.entry.poll_drain(task)).await;
        match self.drain_mode() {
            Some(DrainMode::HandOver) => {}
            Some(DrainMode::CloseAfterGrace) => tokio::time::sleep(handover::IDLE_GRACE).await,
            _ => pending().await,
        }
    }

    /// Leaves the connection and its unprocessed input for the next server, if its drain mode allows that.
    pub(crate) fn park(&self, conn: &Conn, phase: Phase) {
        let socket = match &conn.io {
            Io::Tcp(stream) => stream.as_fd(),
            Io::Unix(stream) => stream.as_fd(),
            Io::Tls(_) | Io::Memory(_) | Io::Null => return,
        };
        if self.drain_mode() == Some(DrainMode::HandOver)
            && let Some(connections) = &self.slot.handover
            && let Err(error) = connections.park(phase.as_str(), socket, &conn.rbuf)
        {
            tracing::warn!(
                target: "qd_proxy::handover",
                connection = self.entry.id, "cannot hand over the connection: {error}"
            );
        }
    }
}
