//! The service that a row belongs to, as panes and commands name it to each other.

use std::collections::BTreeMap;

/// A Kubernetes workload, with the cluster in which it was seen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Workload {
    /// The kind and name, such as `deployment/web`.
    pub object: String,
    /// The namespace; empty for that of the context.
    pub namespace: String,
    /// The context (default: the current one).
    pub context: Option<String>,
    /// The kubeconfig files, separated by colons (default: kubectl's).
    pub kubeconfig: Option<String>,
    /// The ID of the cluster. The context is refused if it has come to name another.
    pub cluster: Option<String>,
    /// Whether it was seen in a read-only pane, so that the panes opened from there refuse changes too.
    pub is_read_only: bool,
}

impl Workload {
    /// Creates a workload of the current context.
    pub fn new(object: impl Into<String>, namespace: impl Into<String>) -> Self {
        Self {
            object: object.into(),
            namespace: namespace.into(),
            ..Self::default()
        }
    }
}

/// A reference to one service. Its receiver resolves it in the model of services, and refuses one that fits several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceRef {
    /// A service of this machine, by a name that `qd why` accepts: `shop.service`, a container's name, `pid:812` or
    /// `port 8080`. Use the most exact name that is known.
    Local(String),
    /// A workload of a cluster.
    Workload(Workload),
}

impl ServiceRef {
    /// The names of the pane options that hold a reference.
    pub const OPTIONS: [&str; 6] = ["service", "namespace", "context", "kubeconfig", "cluster", "read-only"];

    /// Returns the name as a user would type it.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Local(name) => name,
            Self::Workload(workload) => &workload.object,
        }
    }

    /// Returns the reference as a pane's options.
    #[must_use]
    pub fn to_options(&self) -> BTreeMap<String, String> {
        let mut options = BTreeMap::from([("service".to_owned(), self.name().to_owned())]);
        if let Self::Workload(workload) = self {
            options.insert("namespace".to_owned(), workload.namespace.clone());
            for (name, value) in [
                ("context", workload.context.as_deref()),
                ("kubeconfig", workload.kubeconfig.as_deref()),
                ("cluster", workload.cluster.as_deref()),
                ("read-only", workload.is_read_only.then_some("true")),
            ] {
                options.extend(value.map(|value| (name.to_owned(), value.to_owned())));
            }
        }
        options
    }

    /// Reads a reference from a pane's options. With a namespace, it names a workload.
    #[must_use]
    pub fn from_options(options: &BTreeMap<String, String>) -> Option<Self> {
        let name = options.get("service")?.clone();
        let Some(namespace) = options.get("namespace") else {
            return Some(Self::Local(name));
        };
        let mut workload = Workload::new(name, namespace);
        workload.context = options.get("context").cloned();
        workload.kubeconfig = options.get("kubeconfig").cloned();
        workload.cluster = options.get("cluster").cloned();
        workload.is_read_only = options.get("read-only").is_some_and(|value| value != "false");
        Some(Self::Workload(workload))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_survives_as_a_panes_options() {
        let mut workload = Workload::new("deployment/web", "shop");
        workload.context = Some("staging".to_owned());
        workload.cluster = Some("00000000000000a1".to_owned());
        workload.is_read_only = true;
        for service in [
            ServiceRef::Local("shop.service".to_owned()),
            ServiceRef::Workload(workload),
        ] {
            assert_eq!(ServiceRef::from_options(&service.to_options()), Some(service));
        }
    }
}
