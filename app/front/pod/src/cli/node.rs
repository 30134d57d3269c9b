//! `qd pod node`: joins a cluster as a node, in a pane or headless.

use std::{path::Path, sync::Arc, time::Duration};

use qd_command::{Cli, Failure, output, pane, session};
use qd_core::{EngineState, Handle, Overflow, RealClock, Record, SourceId, Supervisor, TimeContext};
use qd_pod::kubelet::{HostConfig, PodHost};
use signal_hook::consts::{SIGINT, SIGTERM};

const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const RECORD_QUEUE_CAPACITY: usize = 8192;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct NodeArgs {
    /// Kubeconfig of the user system:node:NAME; KUBECONFIG and ~/.kube/config are never used
    #[arg(long, value_name = "FILE")]
    kubeconfig: String,
    /// Context in that kubeconfig (default: its current context)
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Name of the Node object (default: NAME for the user system:node:NAME, else HOSTNAME-wasi)
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// Address to listen on for the API server's log requests (default: a free port on 127.0.0.1)
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<String>,
    /// Address at which the API server reaches this node (default: that of --listen)
    #[arg(long, value_name = "IP")]
    node_ip: Option<String>,
    /// Serving certificate in PEM format (default: a generated, self-signed one)
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<String>,
    /// Private key of --tls-cert in PEM format
    #[arg(long, value_name = "FILE")]
    tls_key: Option<String>,
    /// CA of the API server's client certificate (default: the cluster's CA in the kubeconfig)
    #[arg(long, value_name = "FILE")]
    client_ca: Option<String>,
    /// Common name of a client certificate that may read logs; repeatable (default: kube-apiserver-kubelet-client)
    #[arg(long, value_name = "NAME")]
    allow_client: Vec<String>,
    /// Accept pods without a toleration: register without the kubernetes.io/arch taints, and remove existing ones
    #[arg(long)]
    no_taint: bool,
    /// Let pods use this machine's network
    #[arg(long)]
    allow_network: bool,
    /// Allow hostPath volumes under this directory; repeatable
    #[arg(long, value_name = "DIR")]
    allow_host_path: Vec<String>,
    /// Pull images over HTTP without TLS
    #[arg(long)]
    plain_http: bool,
    /// Directory for the pods' logs, volumes and statuses (default: ~/.local/state/quarterdeck/node)
    #[arg(long, value_name = "DIR")]
    state: Option<String>,
    /// Print events as JSON lines instead of opening a pane
    #[arg(long)]
    json: bool,
    /// Print events instead of opening a pane, even in a session
    #[arg(long)]
    headless: bool,
}

pub(crate) fn run(cli: &Cli, args: &NodeArgs) -> Result<(), Failure> {
    let base = std::env::current_dir().unwrap_or_default();
    let absolute = |path: &String| base.join(qd_os::path::expand(path)).display().to_string();
    let host_paths = Vec::from_iter(args.allow_host_path.iter().map(absolute));
    let settings = [
        ("kubeconfig", Some(absolute(&args.kubeconfig))),
        ("context", args.context.clone()),
        ("node-name", args.node_name.clone()),
        ("listen", args.listen.clone()),
        ("node-ip", args.node_ip.clone()),
        ("tls-cert", args.tls_cert.as_ref().map(absolute)),
        ("tls-key", args.tls_key.as_ref().map(absolute)),
        ("client-ca", args.client_ca.as_ref().map(absolute)),
        ("allow-client", pane::list_setting(&args.allow_client, "\n")),
        ("no-taint", args.no_taint.then(|| "true".to_owned())),
        ("allow-network", Some(args.allow_network.to_string())),
        ("allow-host-path", pane::list_setting(&host_paths, "\n")),
        ("plain-http", Some(args.plain_http.to_string())),
        ("state", args.state.as_ref().map(absolute)),
    ];
    let state_dir = match &args.state {
        Some(dir) => absolute(dir).into(),
        None => session::paths().state_dir.join("node"),
    };
    let options = settings
        .iter()
        .filter_map(|(key, value)| Some(((*key).to_owned(), value.clone()?)));
    let config = HostConfig::from_options(&options.collect(), Path::new(""), &state_dir).map_err(Failure::usage)?;
    if pane::should_open(args.headless || args.json) {
        pane::open(cli, "pod", &settings, None, None)
    } else {
        serve(config, args.json)
    }
}

fn serve(config: HostConfig, is_json: bool) -> Result<(), Failure> {
    qd_command::raise_descriptor_limit();
    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM]).map_err(Failure::failed)?;
    let runtime = qd_command::runtime("qd-node", 2)?;
    let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
    let node = supervisor
        .start_with(
            SourceId::new("node"),
            config,
            PodHost::policy(),
            super::run_when_subscribed::<PodHost>,
        )
        .map_err(Failure::failed)?;
    let mut records = node.subscribe(RECORD_QUEUE_CAPACITY, Overflow::DropOldest);
    let stopper = node.clone();
    std::thread::spawn(move || signals.forever().for_each(|_| stopper.stop(STOP_TIMEOUT)));
    runtime.block_on(async {
        let ended = node.wait_state(|state| matches!(state, EngineState::Stopped(_) | EngineState::Crashed(_)));
        let mut ended = std::pin::pin!(ended);
        loop {
            tokio::select! {
                biased;
                Some(record) = records.recv() => print_event(&record, is_json),
                _ = &mut ended => break,
            }
        }
    });
    // A compilation that is still running must not delay the exit.
    runtime.shutdown_background();
    node.state()
        .failure()
        .map_or(Ok(()), |failure| Err(Failure::failed(failure)))
}

/// Prints a record, unless it is a pod's output, which belongs to `kubectl logs`.
fn print_event(record: &Record, is_json: bool) {
    let field = |name| record.get(name).map(|value| value.as_ref().text());
    if record.get("stream").is_some() {
        return;
    }
    if is_json {
        return output::print_json(&qd_recorder::export::json(record));
    }
    let (level, message) = (record.severity().name(), record.body());
    let names = Vec::from_iter(["namespace", "pod", "container"].into_iter().filter_map(field)).join("/");
    let subject = field("reason")
        .map(|reason| format!("{names} {reason}: "))
        .unwrap_or_default();
    let time = record.wall().date_time(&TimeContext::local(record.wall()).zone);
    let text = qd_os::text::escape_line(&format!("{subject}{message}"));
    output::print(&format!("{time} {level:<5} {text}\n"));
}
