//! One instance of a component, from its creation to the report of its failure.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use qd_wasm::{Limiter, MemoryLimitError};
use qd_worker_model::{HandlerError, LogLevel, Outbound};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::oneshot;
use wasmtime::{
    Store, WasmBacktrace,
    component::{Component, Linker, ResourceTable, ResourceTableError},
    error::Context,
};
use wasmtime_wasi::{I32Exit, WasiCtx, WasiCtxView, WasiView};
use wasmtime_wasi_http::{
    WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpView,
    p2::{
        bindings::{
            ProxyPre,
            http::types::{ErrorCode, Scheme},
        },
        body::{HostOutgoingBody, StreamContext},
    },
};

use crate::wasi::{Shared, message::Hooks, output::Output};

/// Bounds the host's memory for headers and buffered chunks, which the memory limit does not see. StarlingMonkey leaks
/// a handle for each 8 KiB that it streams.
const MAX_HANDLES: usize = 16_384;

/// A host call cannot be interrupted, so it must be short.
const MAX_RANDOM_BYTES: u64 = 1 << 20;

pub(crate) struct Host {
    wasi: WasiCtx,
    http: WasiHttpCtx,
    hooks: Hooks,
    table: ResourceTable,
    limiter: Limiter,
    has_returned: bool,
}

impl WasiView for Host {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.table,
        }
    }
}

impl WasiHttpView for Host {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView {
            ctx: &mut self.http,
            table: &mut self.table,
            hooks: &mut self.hooks,
        }
    }
}

impl Drop for Host {
    /// Finishes the bodies of a guest that has returned. wasmtime aborts those of a failed or stopped one.
    fn drop(&mut self) {
        // StarlingMonkey, for one, returns without finishing the body of its error response.
        if !self.has_returned {
            return;
        }
        for body in self
            .table
            .iter_mut()
            .filter_map(|(_, entry)| entry.into_entry_mut().downcast_mut::<HostOutgoingBody>())
        {
            let (placeholder, _) = HostOutgoingBody::new(StreamContext::Response, None, 1, 1);
            let _aborted_if_too_short = std::mem::replace(body, placeholder).finish(None);
        }
    }
}

/// Resolves a component's imports and finds its handler.
pub(crate) fn link(component: &Component) -> wasmtime::Result<ProxyPre<Host>> {
    let mut linker = Linker::new(component.engine());
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    let linked = linker
        .instantiate_pre(component)
        .context("unsupported import (only WASI 0.2 is available)")?;
    ProxyPre::new(linked).context("the component does not export wasi:http/incoming-handler 0.2")
}

/// Handles one request until the guest returns, fails or `stop` completes. A failure is logged.
pub(crate) async fn run(
    worker: &Shared,
    request: http::Request<WasiBody>,
    outbound: Arc<dyn Outbound>,
    response: oneshot::Sender<Result<http::Response<WasiBody>, ErrorCode>>,
    stop: impl Future<Output = ()>,
) -> Result<(), HandlerError> {
    let limits = worker.config.limits;
    let guest = async {
        let mut store = create_store(worker, outbound);
        let scheme = if request.uri().scheme_str() == Some("https") {
            Scheme::Https
        } else {
            Scheme::Http
        };
        let request = store.data_mut().http().new_incoming_request(scheme, request)?;
        let response = store.data_mut().http().new_response_outparam(response)?;
        let proxy = worker.component.instantiate_async(&mut store).await?;
        let handler = proxy.wasi_http_incoming_handler();
        handler.call_handle(&mut store, request, response).await?;
        store.data_mut().has_returned = true;
        wasmtime::Result::<()>::Ok(())
    };
    let result = tokio::select! {
        biased;
        result = limit_cpu(qd_wasm::preemptible(guest), limits.cpu) => result,
        () = stop => return Ok(()),
    };
    let (error, message) = match result {
        Some(Ok(())) => return Ok(()),
        Some(Err(error)) if matches!(error.downcast_ref(), Some(I32Exit(0))) => return Ok(()),
        Some(Err(error)) => describe(&error),
        None => (
            HandlerError::CpuLimit,
            format!("CPU limit of {} ms exceeded", limits.cpu.as_millis()),
        ),
    };
    Err(worker.report(error, message))
}

fn create_store(worker: &Shared, outbound: Arc<dyn Outbound>) -> Store<Host> {
    let memory = worker.config.limits.memory;
    let wasi = WasiCtx::builder()
        .envs(&worker.config.vars)
        .stdout(Output::new(Arc::clone(&worker.console), LogLevel::Info))
        .stderr(Output::new(Arc::clone(&worker.console), LogLevel::Error))
        .allow_tcp(false)
        .allow_udp(false)
        .allow_ip_name_lookup(false)
        .max_random_size(MAX_RANDOM_BYTES)
        .build();
    let mut table = ResourceTable::new();
    table.set_max_capacity(MAX_HANDLES);
    let host = Host {
        wasi,
        http: WasiHttpCtx::new(),
        hooks: Hooks {
            outbound,
            console: Arc::clone(&worker.console),
        },
        table,
        limiter: Limiter::new(memory as u64),
        has_returned: false,
    };
    let mut store = Store::new(worker.component.engine(), host);
    store.limiter(|host| &mut host.limiter);
    store.set_hostcall_fuel(memory);
    store.epoch_deadline_async_yield_and_update(1);
    store.set_epoch_deadline(1);
    store
}

fn describe(error: &wasmtime::Error) -> (HandlerError, String) {
    if let Some(exceeded) = error.downcast_ref::<MemoryLimitError>() {
        return (HandlerError::MemoryLimit, exceeded.to_string());
    }
    if let Some(ResourceTableError::Full) = error.downcast_ref() {
        return (
            HandlerError::MemoryLimit,
            format!("limit of {MAX_HANDLES} open WASI resources exceeded"),
        );
    }
    let cause = error.root_cause();
    let frames = error.downcast_ref::<WasmBacktrace>();
    (
        HandlerError::Exception,
        frames.map_or_else(|| cause.to_string(), |frames| format!("{cause}\n{frames}")),
    )
}

/// Returns `None` once polling `guest` has taken more CPU time than `limit`.
async fn limit_cpu<F: Future>(guest: F, limit: Duration) -> Option<F::Output> {
    let thread_cpu = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let (mut guest, mut used) = (pin!(guest), Duration::ZERO);
    poll_fn(|cx| {
        let before = thread_cpu();
        let poll = guest.as_mut().poll(cx);
        used += thread_cpu().saturating_sub(before);
        if poll.is_pending() && used > limit {
            Poll::Ready(None)
        } else {
            poll.map(Some)
        }
    })
    .await
}
