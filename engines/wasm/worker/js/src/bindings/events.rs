//! Passes the calls of other Workers and of cron triggers to `events.js`.

use std::time::UNIX_EPOCH;

use qd_worker_model::Event;
use rquickjs::{Ctx, Function, Object, Result, function::Func};

use super::session;
use crate::{
    fetch::{body, join_headers},
    runtime::{require, scope},
};

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("watch", Func::from(scope::watch))
}

/// Starts an event as request `id`.
pub(crate) fn dispatch<'js>(ctx: &Ctx<'js>, id: u64, event: Event) -> Result<()> {
    let function = |name: &str| require(ctx, "service_events")?.get::<_, Function<'js>>(name);
    match event {
        Event::Fetch(entrypoint, request) => {
            let (fields, body) = (join_headers(&request.headers), body::import(request.body, None));
            let (name, props) = (entrypoint.name, entrypoint.props);
            function("fetch")?.call((id, name, props, request.method, request.url, fields, body))
        }
        Event::Rpc(entrypoint, channel) => {
            let channel = session::resource(channel, None);
            function("rpc")?.call((id, entrypoint.name, entrypoint.props, channel))
        }
        Event::Scheduled { cron, time } => {
            let millis = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
            function("scheduled")?.call((id, cron, millis as f64))
        }
    }
}
