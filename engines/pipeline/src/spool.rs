//! A disk buffer between a source and the transforms.
//!
//! A sender cannot wait for an event that `reduce` holds until the same sender's next request, and flushing the group
//! early would change the result. Such a source therefore responds once the event is in its spool. The event stays
//! there until the sinks have acknowledged it, and the next start reads it again otherwise. A sink that gives up on it
//! stores it as a dead letter, since one unacknowledged record keeps all later ones in the spool.

use std::{
    collections::HashMap,
    sync::{Arc, Weak, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use qd_pipeline_config::{
    Node,
    common::{BufferConfig, DISK_BUFFER_MINIMUM},
};
use qd_pipeline_model::{
    Batch, BoxFuture, BuildError, ComponentError, Context, Finalizers, Outlet, PipelineClosed, Shutdown, Source,
    SourceOut, Token,
};
use tokio::sync::watch;

use crate::{
    SourcePlan,
    buffer::{self, BufferIn, BufferOut},
};

/// How long reading waits for another record after the source has ended. Unread ones stay for the next start.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// The open spools of a pipeline by source. A reloaded source takes over the one whose events are still in flight.
#[derive(Default)]
pub(crate) struct Spools(Mutex<HashMap<Arc<str>, Weak<Spool>>>);

/// One disk buffer for each output of a source.
struct Spool {
    writers: Vec<Arc<BufferIn>>,
    readers: Vec<tokio::sync::Mutex<BufferOut>>,
}

/// Returns the buffer ID of a source's output. No sink has it, since a component's ID cannot contain a dot.
fn buffer_id(source: &str, port: usize) -> String {
    format!("{source}.{port}")
}

impl Spools {
    /// Puts a spool after a source if it needs one, or if an earlier configuration left events in one. Blocks.
    pub(crate) fn attach(
        &self,
        inner: Box<dyn Source>,
        source: &SourcePlan,
        is_needed: bool,
        cx: &Context,
    ) -> Result<Box<dyn Source>, BuildError> {
        let was_used =
            source.config.responds_to_senders() && buffer::exists(&cx.globals.data_dir, &buffer_id(&cx.id, 0));
        if !is_needed && !was_used {
            return Ok(inner);
        }
        let ports = source.config.outputs().len();
        let mut open = self.0.lock();
        let spool = match open.get(&cx.id).and_then(Weak::upgrade) {
            Some(spool) if spool.writers.len() == ports => spool,
            _ => Arc::new(Spool::open(ports, cx)?),
        };
        open.insert(cx.id.clone(), Arc::downgrade(&spool));
        if !is_needed && spool.is_empty() {
            return Ok(inner);
        }
        Ok(Box::new(SpooledSource {
            inner,
            spool,
            aborted: cx.aborted.clone(),
        }))
    }
}

impl Spool {
    fn open(ports: usize, cx: &Context) -> Result<Spool, BuildError> {
        let config = Node::from(serde_json::json!({"type": "disk", "max_size": DISK_BUFFER_MINIMUM}));
        let config: BufferConfig =
            qd_pipeline_config::decode(&config).map_err(|error| BuildError::new(error.message))?;
        // With the flag always set, an event that was not delivered stays on disk, whatever the reason.
        let keeps_undelivered = Arc::new(AtomicBool::new(true));
        let (mut writers, mut readers) = (Vec::new(), Vec::new());
        for port in 0..ports {
            let id = buffer_id(&cx.id, port);
            let (writer, mut reader) = buffer::open(&cx.globals.data_dir, &id, &config, &cx.telemetry, &cx.log)
                .map_err(|error| BuildError::new(format!("cannot open the spool in `data_dir`: {error}")))?;
            reader.set_abort_flag(&keeps_undelivered);
            writers.push(writer);
            readers.push(tokio::sync::Mutex::new(reader));
        }
        Ok(Spool { writers, readers })
    }

    fn is_empty(&self) -> bool {
        self.writers.iter().all(|writer| writer.probe().fill().events == 0)
    }

    /// Sends one output's records into the pipeline, until the source has ended and none is left.
    async fn forward(
        self: &Arc<Self>,
        port: usize,
        out: &SourceOut,
        aborted: &Arc<AtomicBool>,
        mut source_end: Shutdown,
    ) {
        let Some(reader) = self.readers.get(port) else { return };
        let mut reader = reader.lock().await;
        loop {
            let drained = async {
                source_end.wait().await;
                tokio::time::sleep(DRAIN_TIMEOUT).await;
            };
            let next = tokio::select! {
                biased;
                batch = reader.recv() => batch,
                () = drained => None,
            };
            let Some(mut batch) = next else { return };
            let record = batch.finalizers_mut().take();
            let spool = self.clone();
            let token = Token::abort_flag(aborted.clone(), move |delivery| {
                record.report(delivery);
                // The spool stays open as long as one of its records is in flight.
                drop((record, spool));
            });
            *batch.finalizers_mut() = Finalizers::one(token.only_copy(true));
            if out.send_to(port, batch).await.is_err() {
                return;
            }
        }
    }
}

impl Outlet for Spool {
    fn send<'a>(&'a self, port: usize, batch: Batch) -> BoxFuture<'a, Result<(), PipelineClosed>> {
        Box::pin(async move {
            self.writers.get(port).ok_or(PipelineClosed)?.send(batch).await;
            Ok(())
        })
    }
}

struct SpooledSource {
    inner: Box<dyn Source>,
    spool: Arc<Spool>,
    aborted: Arc<AtomicBool>,
}

impl Source for SpooledSource {
    fn run(self: Box<Self>, out: SourceOut, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        let SpooledSource { inner, spool, aborted } = *self;
        Box::pin(async move {
            let (end, ended) = watch::channel(false);
            let receiving = async {
                let result = inner.run(SourceOut::new(spool.clone()), shutdown).await;
                end.send_replace(true);
                result
            };
            let ports = 0..spool.readers.len();
            let forwarding = ports.map(|port| spool.forward(port, &out, &aborted, Shutdown::new(ended.clone())));
            let forwarding = futures::future::join_all(forwarding);
            tokio::join!(receiving, forwarding).0
        })
    }
}
