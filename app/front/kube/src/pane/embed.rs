//! The methods for a pane that wraps this one.

use qd_kube::{ObjectName, Scope, Target};
use qd_kube_client::{ClientConfig, ClusterId};
use qd_pane::Refused;

use super::{Context, KubePane, KubeView};

/// The source of a pane's objects.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Connection {
    pub(crate) config: ClientConfig,
    /// The cluster that `config` must name; `None` until a table has been shown.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) scope: Scope,
    pub(crate) is_read_only: bool,
}

impl KubeView {
    /// Returns the settings of the current context, and the namespaces that the user chose.
    pub(crate) fn connection(&self) -> Connection {
        let mut client = self.client.clone();
        client.context = self.snapshot.context.clone().or(client.context);
        Connection {
            config: client,
            cluster: self.cluster.as_ref().map(|cluster| cluster.id),
            scope: self.chosen_scope(),
            is_read_only: self.is_read_only,
        }
    }

    /// Asks about a workload's restart once [`KubeView::go_to_object`] has loaded its table. `None` withdraws that.
    pub(crate) fn request_restart(&mut self, workload: Option<ObjectName>) {
        self.requested_restart = workload;
    }

    /// Returns whether a table has been loaded, and the cluster still responds.
    pub(crate) fn is_connected(&self) -> bool {
        self.cluster.is_some() && self.snapshot.outage.is_none()
    }

    /// Returns whether a prompt, question, menu or page has the keys, or details or a sheet are open.
    pub(crate) fn has_keys(pane: &KubePane) -> bool {
        pane.cx.has_dialog() || pane.cx.is_detail_open() || pane.view.sheet.is_some()
    }

    /// Shows the kind `resource`, such as `pods` or `deployments.apps`, and selects an object. `namespace` is empty for
    /// a cluster-wide one. Esc returns to the previous table.
    pub(crate) fn go_to_object(
        pane: &mut KubePane,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<(), Refused> {
        pane.update();
        let result = pane.view.show_object(resource, namespace, name, &mut pane.cx);
        pane.refresh();
        result
    }

    /// Returns the namespaces that the user chose. A node's pods span all namespaces, which is not such a choice.
    pub(super) fn chosen_scope(&self) -> Scope {
        let earlier = self.history.iter().rev().map(|position| &position.target);
        let mut targets = [&self.snapshot.target].into_iter().chain(earlier);
        let chosen = targets.find(|target| target.node.is_none());
        chosen.map(|target| target.scope.clone()).unwrap_or_default()
    }

    pub(super) fn show_object(
        &mut self,
        resource: &str,
        namespace: &str,
        name: &str,
        cx: &mut Context,
    ) -> Result<(), Refused> {
        let scope = match self.chosen_scope() {
            scope if scope == Scope::All || namespace.is_empty() => scope,
            _ => Scope::Namespace(namespace.to_owned()),
        };
        let target = Target {
            resource: resource.to_owned(),
            scope,
            ..Target::default()
        };
        self.show(target, cx)?;
        cx.set_filter("");
        cx.select(format!("{namespace}/{name}"));
        Ok(())
    }
}
