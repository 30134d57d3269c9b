//! Finds a cluster that this machine has credentials for.

use std::path::PathBuf;

use qd_pane::choice::{Detector, system_path};

pub(crate) const DETECTOR: Detector = Detector::new("kube", kube_options);

fn kube_options() -> Option<Vec<(String, String)>> {
    /// The kubeconfig files that kubeadm, k3s and RKE2 write on a control plane node.
    const NODE_FILES: [&str; 3] = [
        "etc/kubernetes/admin.conf",
        "etc/rancher/k3s/k3s.yaml",
        "etc/rancher/rke2/rke2.yaml",
    ];
    let has_context = |kubeconfig: Option<PathBuf>| {
        let config = qd_kube_client::ClientConfig {
            kubeconfig,
            ..qd_kube_client::ClientConfig::default()
        };
        config.contexts().is_ok_and(|names| !names.is_empty())
    };
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        && system_path("var/run/secrets/kubernetes.io/serviceaccount/token").exists();
    if is_in_pod || has_context(None) {
        return Some(Vec::new());
    }
    let file = NODE_FILES
        .map(system_path)
        .into_iter()
        .find(|file| has_context(Some(file.clone())))?;
    Some(vec![("kubeconfig".to_owned(), file.to_str()?.to_owned())])
}
