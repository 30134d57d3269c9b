//! The panes that follow the selected node: its pods, their logs and its configuration. All of them only watch.

use std::collections::BTreeMap;

use qd_kit::format::filter_value;
use qd_kube::path::MapNode;
use qd_kube_client::{ClusterRef, LogSelector};
use qd_mux::PaneSpec;
use qd_pane::{Fronts, companions::Role, view::pane_spec};

/// A cluster's requests cannot be seen without side effects, so the pods that serve them take their place.
pub(super) const PODS_ROLE: Role = Role::Requests;

/// The cluster and mode of a tab's panes.
pub(super) struct CompanionSpecs<'a> {
    pub(super) cluster: &'a ClusterRef,
    pub(super) is_read_only: bool,
    pub(super) fronts: Fronts,
}

/// Returns the filter for the objects with these names.
fn name_filter(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|name| format!("name={}", filter_value(name)))).join(" OR ")
}

fn titled(mut spec: PaneSpec, subject: &str, node: &MapNode) -> PaneSpec {
    spec.name = Some(format!("{subject} \u{25b8} {}", node.name.name));
    spec
}

impl CompanionSpecs<'_> {
    /// Describes a table of `resource` that one more option narrows to the node's own objects.
    fn table(&self, node: &MapNode, resource: &str, narrowing: (&str, &str)) -> PaneSpec {
        let config = &self.cluster.config;
        let options = [
            ("resource", resource),
            ("namespace", &*node.name.namespace),
            ("incidents", "false"),
            narrowing,
        ];
        let mut spec = pane_spec("kube", &options);
        for (name, value) in [
            ("context", config.context.clone()),
            (
                "kubeconfig",
                config.kubeconfig.as_ref().map(|files| files.display().to_string()),
            ),
            ("read-only", self.is_read_only.then(|| "true".to_owned())),
        ] {
            spec.args.extend(value.map(|value| (name.to_owned(), value)));
        }
        spec
    }

    /// Describes the logs of a node's pods, including later ones.
    pub(super) fn logs(&self, node: &MapNode) -> Option<PaneSpec> {
        self.fronts.kind("logs")?;
        let mut selector = LogSelector::default();
        selector.labels = node.selector.clone()?;
        selector.namespace = Some(node.name.namespace.clone());
        selector.context.clone_from(&self.cluster.config.context);
        selector.kubeconfig.clone_from(&self.cluster.config.kubeconfig);
        let path = self.cluster.id.bind_location(&selector.to_string());
        Some(pane_spec("logs", &[("path", &path)]))
    }

    /// Describes a workload's ConfigMaps, or a route or Service itself. Secrets are never listed.
    fn configuration(&self, node: &MapNode) -> Option<PaneSpec> {
        let own_name = std::slice::from_ref(&node.name.name);
        let (resource, names) = match &*node.name.kind {
            "service" => ("services", own_name),
            "ingress" => ("ingresses.networking.k8s.io", own_name),
            "httproute" => ("httproutes.gateway.networking.k8s.io", own_name),
            _ if node.config_maps.is_empty() => return None,
            _ => ("configmaps", &*node.config_maps),
        };
        Some(self.table(node, resource, ("filter", &name_filter(names))))
    }

    pub(super) fn all(&self, node: &MapNode) -> BTreeMap<Role, PaneSpec> {
        let pods = node
            .selector
            .as_ref()
            .map(|selector| self.table(node, "pods", ("selector", selector)));
        let panes = [
            (PODS_ROLE, "pods", pods),
            (Role::Logs, "logs", self.logs(node)),
            (Role::Files, "configuration", self.configuration(node)),
        ];
        let present = panes
            .into_iter()
            .filter_map(|(role, subject, spec)| Some((role, titled(spec?, subject, node))));
        present.collect()
    }
}
