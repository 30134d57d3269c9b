//! The pane of WASI pods, from manifests or as a node of a cluster.

mod rows;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use qd_core::{Handle, Record, supervise::PendingReply};
use qd_kit::{
    ActionSpec, Confirm, Context, Detail, Field, FieldKind, Line, Marks, OverviewHooks, Row, Tab, View, ViewHooks,
    format, line,
};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneKind, PaneTemplate, Refused, SessionHooks, SessionLinks, TimeMode, base_dir,
    capability::Lifecycle,
    state_dir,
    view::{EngineGuard, new_tab, pane_spec, refused},
};
use qd_pod::PodSnapshot;
use qd_pod::kubelet::{Command, Error, HostConfig, PodHost};
use qd_ui::Role;

const BOOLEAN: FieldKind = FieldKind::Choice(&["true", "false"]);
const ALLOW_NETWORK: Field = Field::new(
    "allow-network",
    BOOLEAN,
    "Let pods use this machine's network (default: false)",
);
const ALLOW_HOST_PATH: Field = Field::new(
    "allow-host-path",
    FieldKind::Path,
    "Directory for hostPath volumes (default: none)",
);
const PLAIN_HTTP: Field = Field::new("plain-http", BOOLEAN, "Pull images without TLS (default: false)");

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("pod", "WASI pods, from a manifest or as a node of a cluster", open);
    kind.options = Some(&[
        "allow-client",
        "allow-host-path",
        "allow-network",
        "client-ca",
        "context",
        "file",
        "kubeconfig",
        "listen",
        "no-taint",
        "node-ip",
        "node-name",
        "plain-http",
        "tls-cert",
        "tls-key",
    ]);
    kind.templates = &[
        PaneTemplate {
            name: "wasi pods",
            description: "run the WebAssembly pods of a Kubernetes manifest, without a cluster",
            fields: &[
                Field::new(
                    "file",
                    FieldKind::Path,
                    "Manifest with Pods, ConfigMaps and Secrets, for example pod.yaml",
                )
                .required(),
                ALLOW_NETWORK,
                ALLOW_HOST_PATH,
                PLAIN_HTTP,
            ],
        },
        PaneTemplate {
            name: "wasi node",
            description: "join a Kubernetes cluster as a node for WebAssembly pods",
            fields: &[
                Field::new("kubeconfig", FieldKind::Path, "Kubeconfig of the user system:node:NAME").required(),
                Field::new(
                    "listen",
                    FieldKind::Text,
                    "IP:PORT for the API server's log requests (default: loopback)",
                ),
                Field::new("no-taint", BOOLEAN, "Accept pods without a toleration (default: false)"),
                ALLOW_NETWORK,
                ALLOW_HOST_PATH,
                PLAIN_HTTP,
            ],
        },
    ];
    kind.time_mode = TimeMode::Recorded;
    kind.needs_confirmation = |_| true;

    kind
};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const AGE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const TABS: &[Tab] = &[Tab::table("Pods", rows::COLUMNS)];

struct PodView {
    handle: EngineGuard<PodHost>,
    /// The name of the first manifest, or `None` for a node.
    manifest: Option<String>,
    replies: Vec<PendingReply<Result<String, Error>>>,
    is_first_update: bool,
}

#[derive(Clone)]
enum Action {
    ShowLogs { previous: bool },
    Restart,
    Delete,
    Reload,
    Send(Command),
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let config = HostConfig::from_options(&spec.args, &base_dir(spec), &state_dir(spec, "node"));
    let config = config.map_err(refused)?;
    let first_file = config.files().first();
    let manifest = first_file.map(|path| path.file_name().unwrap_or_default().display().to_string());
    let view = PodView {
        handle: EngineGuard::start(context, config, PodHost::policy(), SHUTDOWN_TIMEOUT)?,
        manifest,
        replies: Vec::new(),
        is_first_update: true,
    };
    Ok(Box::new(context.pane(view, spec)?))
}

/// Returns the log view's locations for a pod's containers.
fn log_locations(pod: &PodSnapshot, previous: bool) -> Vec<String> {
    let locations = pod.containers.iter().filter_map(|container| {
        let (key, path) = if previous {
            ("file", &container.previous_log)
        } else {
            ("from", &container.log)
        };
        Some(format!("pod://{}?{key}={}", container.name, path.as_ref()?.display()))
    });
    locations.collect()
}

fn has_empty_dir(pod: &PodSnapshot) -> bool {
    let mut volumes = pod.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| volume.empty_dir.is_some())
}

impl View for PodView {
    type Item = Arc<PodSnapshot>;
    type Action = Action;
    const KIND: &'static str = "pod";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.overview();

    fn title(&self, _: &Context<Self>) -> String {
        match (&self.manifest, &self.handle.snapshot().node) {
            (Some(manifest), _) => format!("pods \u{25b8} {manifest}"),
            (None, Some(node)) => format!("node \u{25b8} {}", node.name),
            (None, None) => "node".to_owned(),
        }
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let pod = cx.selected();
        let on_pod =
            |key, label, action| ActionSpec::new(key, label, action).require(pod.is_some(), "no pod is selected");
        let logs = |key, label, previous, reason| {
            let has_logs = pod.is_none_or(|pod| !log_locations(pod, previous).is_empty());
            on_pod(key, label, Action::ShowLogs { previous }).require(has_logs, reason)
        };
        let (not_started, not_restarted) = ("no container has started; d shows why", "no container has restarted");
        let mut actions = vec![
            logs("l", "show the logs", false, not_started).hint("logs"),
            logs("P", "show the logs of the previous run", true, not_restarted).hint("previous"),
            on_pod("D", "delete the pod", Action::Delete).hint("delete"),
        ];
        if self.manifest.is_some() {
            actions.push(on_pod("r", "restart the pod", Action::Restart).hint("restart"));
            actions.push(ActionSpec::new("R", "reload the manifest", Action::Reload).hint("reload"));
        }
        actions
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        match (action, cx.selected().cloned()) {
            (Action::Send(command), _) => self.replies.push(self.handle.request(command)?),
            (Action::Reload, _) => {
                let (snapshot, reload) = (self.handle.snapshot(), Action::Send(Command::Reload));
                let names = Vec::from_iter(
                    snapshot
                        .pods
                        .iter()
                        .filter(|pod| has_empty_dir(pod))
                        .map(|pod| &pod.name),
                );
                if names.is_empty() {
                    return self.perform(reload, cx);
                }
                let pods = Marks::subject("pod", names);
                let question =
                    format!("Reload the manifest? If changed or removed there, {pods} will lose emptyDir data.");
                cx.confirm(Confirm::new(question), reload);
            }
            (_, None) => return Err("no pod is selected".to_owned()),
            (Action::ShowLogs { previous }, Some(pod)) => {
                let spec = pane_spec("logs", &[("path", &log_locations(&pod, previous).join("\n"))]);
                cx.emit(new_tab(pod.name.clone(), spec));
            }
            (Action::Restart, Some(pod)) => {
                let question = format!("Run pod {} again? Its logs and emptyDir volumes are lost.", pod.name);
                cx.confirm(Confirm::new(question), Action::Send(Command::Restart(pod.uid.clone())));
            }
            (Action::Delete, Some(pod)) => {
                let name = format!("{}/{}", pod.namespace, pod.name);
                let question = match &self.handle.snapshot().node {
                    Some(node) => format!("Delete pod {name} from the cluster at {}?", node.server),
                    None => format!("Delete pod {name}?"),
                };
                let question = question + " Its logs and emptyDir volumes are lost.";
                cx.confirm(Confirm::new(question), Action::Send(Command::Delete(pod.uid.clone())));
            }
        }
        Ok(())
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        cx.detail.is_wrapped |= std::mem::take(&mut self.is_first_update);
        self.replies.retain_mut(|pending| {
            match pending.try_take() {
                None => return true,
                Some(Ok(Err(Error::Manifest(error)))) => {
                    let lines = Vec::from_iter(error.to_string().lines().map(|text| line(text, Role::TextError)));
                    cx.show_page("invalid manifest; the pods are unchanged", lines);
                }
                Some(Ok(reply)) => cx.report(reply.map_err(|error| error.to_string())),
                Some(Err(error)) => cx.error(error.to_string()),
            }
            false
        });
        cx.redraw_in(AGE_REFRESH_INTERVAL);
    }

    fn rows(&self, _: usize) -> Vec<Row<Arc<PodSnapshot>>> {
        let mut rows = Vec::from_iter(self.handle.snapshot().pods.iter().map(rows::row));
        rows.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        rows
    }

    fn empty_text(&self, _: usize) -> String {
        match (&self.manifest, &self.handle.snapshot().node) {
            (Some(_), _) => "no pods \u{b7} R starts those of the manifest".to_owned(),
            (None, Some(_)) => format!(
                "no pods yet: they must select and tolerate kubernetes.io/arch={}",
                qd_pod::ARCH
            ),
            (None, None) => "connecting to the cluster".to_owned(),
        }
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        cx.selected().map(|pod| rows::detail(pod))
    }

    fn status(&self, _: &Context<Self>) -> String {
        let state = match &self.handle.snapshot().node {
            None => "",
            Some(node) if !node.is_connected => "disconnected, retrying",
            Some(node) if node.is_cordoned => "connected, cordoned",
            Some(_) => "connected",
        };
        state.to_owned()
    }

    fn summary(&self, _: &Context<Self>) -> Option<Line> {
        let snapshot = self.handle.snapshot();
        let server = snapshot.node.as_ref().map(|node| line(&node.server, Role::TextDim));
        Some(server.unwrap_or_default())
    }
}

impl OverviewHooks for PodView {
    fn metrics(&self, _: &Context<Self>) -> Vec<String> {
        let pods = &self.handle.snapshot().pods;
        let running = pods.iter().filter(|pod| pod.display_status() == "Running").count();
        let total = format::plural(pods.len() as u64, "pod");
        vec![format!("{running} of {total} running")]
    }

    fn banners(&self) -> Vec<Line> {
        let snapshot = self.handle.snapshot();
        BTreeSet::from_iter(snapshot.problems.values())
            .into_iter()
            // Banners do not wrap, so the advice gets a line of its own.
            .flat_map(|text| text.split("; "))
            .map(|text| line(text, Role::TextWarn))
            .collect()
    }
}

impl SessionHooks for PodView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.lifecycle();

    fn reveal(&mut self, record: &Record, cx: &mut Context<Self>) -> Result<(), Refused> {
        if let (Some(namespace), Some(pod)) = (record.get("namespace"), record.get("pod")) {
            cx.select(format!("{}/{}", namespace.as_ref().text(), pod.as_ref().text()));
        }
        Ok(())
    }
}

impl Lifecycle for PodView {
    fn upgrade_blocker(&self) -> Option<String> {
        let is_running = |pod: &Arc<PodSnapshot>| !pod.is_finished() && !pod.containers.is_empty();
        let has_running_pods = self.handle.snapshot().pods.iter().any(is_running);
        let would_rerun = self.manifest.is_some() && self.handle.state().is_running();
        (has_running_pods || would_rerun).then(|| "WASI pods would be killed or run again".to_owned())
    }
}
