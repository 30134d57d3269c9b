//! Opens the why pane on an object of the shown cluster.

use qd_kit::{ActionSpec, PaneEvent};
use qd_kube::{Finding, ObjectName, ObjectRef, path::Subject};
use qd_kube_client::ClusterRef;
use qd_pane::{
    Fronts,
    view::{new_tab, why_spec},
};

/// An object at which a path can start.
#[derive(Clone)]
pub(crate) struct WhyLink {
    /// `KIND/NAME`.
    target: String,
    namespace: String,
}

impl WhyLink {
    fn new(target: String, namespace: &str) -> Option<Self> {
        let namespace = namespace.to_owned();
        Subject::from_object(&target).map(|_| Self { target, namespace })
    }

    pub(crate) fn from_object(object: &ObjectRef) -> Option<Self> {
        // Other API groups have kinds of the same names, such as Knative's Service.
        Subject::from_object(&format!("{}/{}", object.resource.full_name(), object.name))?;
        Self::new(object.label(), &object.namespace)
    }

    pub(crate) fn from_name(object: &ObjectName) -> Option<Self> {
        Self::new(object.to_string(), &object.namespace)
    }

    /// Returns the link to the first object of a problem that has a path.
    pub(crate) fn from_finding(finding: &Finding) -> Option<Self> {
        finding.object.iter().chain(&finding.pods).find_map(Self::from_name)
    }

    /// Returns the event that opens the pane. The investigation starts at once, and refuses any other cluster.
    pub(crate) fn open(&self, cluster: &ClusterRef) -> PaneEvent {
        let kubeconfig = cluster.config.kubeconfig.as_ref();
        let options = [
            ("kubeconfig", kubeconfig.map(|files| files.display().to_string())),
            ("context", cluster.config.context.clone()),
            ("cluster", Some(cluster.id.to_string())),
            ("namespace", Some(self.namespace.clone())),
        ];
        let mut spec = why_spec(&self.target);
        spec.args.extend(
            options
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?))),
        );
        new_tab(format!("why {:.22}", self.target), spec)
    }
}

/// Describes the action. `has_link` is whether the selected row has a path.
pub(crate) fn why_action<A>(action: A, has_link: bool, fronts: Fronts) -> ActionSpec<A> {
    ActionSpec::new("Y", "find out why it fails or is slow", action)
        .require(has_link, "select a workload, pod, Service or Ingress")
        .disabled(fronts.missing_engine_error("host"))
}
