//! The objects that a table shows, and the query that lists them.

use std::sync::Arc;

use qd_kube_client::{Client, ListQuery};

use crate::{
    Catalog, Error, Resource, Table, health,
    helm::{self, HELM_RELEASES},
    scope::Scope,
    table::RawRow,
};

/// The objects to show. The default is the pods of the context's namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// A kind's plural, singular or short name, optionally with its group, or [`HELM_RELEASES`].
    pub resource: String,
    /// The namespaces.
    pub scope: Scope,
    /// A label selector; empty for none.
    pub selector: String,
    /// Selects the pods of this node.
    pub node: Option<String>,
    /// The object that the selectors came from, for display.
    pub owner: Option<String>,
}

impl Default for Target {
    fn default() -> Target {
        Target {
            resource: "pods".to_owned(),
            scope: Scope::Context,
            selector: String::new(),
            node: None,
            owner: None,
        }
    }
}

impl Target {
    pub(crate) fn query(&self, resource: &Resource, table: bool) -> ListQuery {
        if resource.is_helm_release() {
            return helm::query(self.scope.name(), &self.selector);
        }
        let mut path = resource.path(self.scope.name());
        // The cells of events have only rounded times, which would not order them.
        if table && (health::needs_status(resource) || resource.is_events()) {
            path.push_str("?includeObject=Object");
        }
        ListQuery {
            path,
            label_selector: self.selector.clone(),
            field_selector: self
                .node
                .as_ref()
                .map(|node| format!("spec.nodeName={node}"))
                .unwrap_or_default(),
            table,
        }
    }

    pub(crate) fn resolve(&self, catalog: &Catalog) -> Result<Arc<Resource>, Error> {
        if self.resource == HELM_RELEASES {
            return Ok(Arc::new(Resource::helm_releases()));
        }
        catalog.resolve(&self.resource)
    }

    pub(crate) fn pin_scope(&mut self, client: &Client) {
        if self.scope == Scope::Context {
            self.scope = Scope::Namespace(client.namespace().to_owned());
        }
    }

    pub(crate) fn table(&self, client: &Client, resource: Arc<Resource>, list: qd_kube_client::List<RawRow>) -> Table {
        let has_namespace = resource.is_namespaced && self.scope == Scope::All;
        Table::new(client, resource, list, has_namespace)
    }
}
