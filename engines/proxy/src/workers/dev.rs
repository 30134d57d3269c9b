//! The plan of `qd worker dev`: one listener with one route to one Worker.

use std::{
    collections::BTreeMap,
    fmt::Display,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use qd_proxy_config::{self as config, ShortConfig};

use super::{
    WorkerSpec,
    spec::{OriginRoute, Role},
};
use crate::plan::{Plan, Route};

const DEFAULT_LISTEN: &str = "127.0.0.1:8787";
/// The name of the Worker that receives the requests in a [`dev_plan`].
pub const DEV_WORKER: &str = "dev";
/// Event streams and long polls may be silent for much longer than a proxy usually allows.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// An invalid option of [`dev_plan`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid `{option}` value: {cause}")]
pub struct DevError {
    option: &'static str,
    cause: String,
}

fn invalid<E: Display>(option: &'static str) -> impl Fn(E) -> DevError {
    move |cause| DevError {
        option,
        cause: cause.to_string(),
    }
}

/// Returns a Worker that only bindings reach. It has the first Worker's settings, without its variables and origin.
fn service_spec(first: &WorkerSpec, main: PathBuf, plan: &Plan) -> WorkerSpec {
    let dir = main.parent().filter(|_| main.extension().is_some()).unwrap_or(&main);
    let mut name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    while name.is_empty() || plan.clusters.iter().any(|cluster| cluster.name == name) {
        name.push('+');
    }
    let mut config = config::Worker::clone(&first.config);
    config.name = name;
    config.main = main;
    config.vars.clear();
    WorkerSpec {
        config: Arc::new(config),
        origin: None,
        serves_scheduled: false,
        ..first.clone()
    }
}

/// Builds a plan whose listener `main` sends every request to a Worker. Relative paths start at `dir`.
///
/// The Worker receives the client's headers without `Via` or `X-Forwarded-*`. The plan is accepted even if the Worker
/// does not load, and requests get 503 until its files are fixed.
///
/// | Option | Value |
/// | --- | --- |
/// | `worker` | a script, a component, a project directory or a wrangler file (default: `dir`) |
/// | `listen` | addresses, separated by commas (default: 127.0.0.1:8787) |
/// | `env` | the wrangler environment |
/// | `var.NAME` | the value of the variable `NAME` |
/// | `cpu`, `memory` | limits, such as `50ms` and `64MiB` |
/// | `allow-fetch` | private networks, addresses and hosts that `fetch` may reach, separated by commas |
/// | `origin` | the upstream for a `fetch` of the request's own origin, as in `qd proxy --to` |
/// | `state-dir` | the directory for KV and D1 data |
/// | `services` | the projects that service bindings can call, one on each line. |
/// | `cron` | `true` to fire the cron triggers |
/// | `test-scheduled` | `true` to run `scheduled` for a request for `/cdn-cgi/handler/scheduled` |
pub fn dev_plan(options: &BTreeMap<String, String>, dir: &Path) -> Result<Plan, DevError> {
    let option = |key: &str| options.get(key).map(String::as_str).filter(|value| !value.is_empty());
    let path = |text: &str| dir.join(qd_os::path::expand(text));
    let mut worker = config::Worker::new(DEV_WORKER, option("worker").map_or_else(|| dir.to_owned(), path));
    worker.env = option("env").map(str::to_owned);
    let vars = options.iter();
    worker.vars = vars
        .filter_map(|(key, value)| Some((key.strip_prefix("var.")?.to_owned(), value.clone())))
        .collect();
    let cpu = option("cpu").map(qd_core::parse_duration).transpose();
    worker.limits.cpu = cpu.map_err(invalid("cpu"))?;
    let memory = option("memory").map(str::parse::<qd_core::Bytes>).transpose();
    worker.limits.memory = memory.map_err(invalid("memory"))?.map(|size| size.0);
    let rules = option("allow-fetch").into_iter().flat_map(|list| list.split(','));
    let rules: Result<_, _> = rules.map(|rule| rule.trim().parse::<config::FetchRule>()).collect();
    worker.allow_fetch = rules.map_err(invalid("allow-fetch"))?;
    let switch = |key: &'static str| option(key).map_or(Ok(false), str::parse::<bool>).map_err(invalid(key));
    worker.cron = switch("cron")?;

    let listen = option("listen").unwrap_or(DEFAULT_LISTEN);
    for address in listen.split(',') {
        address.trim().parse::<config::Bind>().map_err(invalid("listen"))?;
    }
    let short = ShortConfig {
        listen: vec![listen.to_owned()],
        // The short form requires an upstream. A placeholder's cluster is removed below.
        to: vec![option("origin").unwrap_or("unix:none").to_owned()],
        ..ShortConfig::default()
    };
    let config = short.config().map_err(invalid("origin"))?;
    let mut plan = crate::manage::from_config::build_plan(&config).map_err(invalid("origin"))?;
    plan.clusters.retain(|_| option("origin").is_some());
    let spec = WorkerSpec {
        origin: plan
            .clusters
            .first()
            .map(|cluster| OriginRoute::from_route(Route::to(cluster.name.as_str()))),
        state_dir: option("state-dir").map(path),
        role: Role::Dev,
        serves_scheduled: switch("test-scheduled")?,
        config: Arc::new(worker),
    };
    plan.clusters.push(spec.clone().into_cluster());
    for main in option("services").into_iter().flat_map(str::lines).map(path) {
        let service = service_spec(&spec, main, &plan);
        plan.clusters.push(service.into_cluster());
    }
    for listener in &mut plan.listeners {
        listener.opaque = None;
        listener.routes = vec![Route {
            idle_timeout: Some(IDLE_TIMEOUT),
            ..Route::to(DEV_WORKER)
        }];
    }
    Ok(plan)
}
