//! Runs kubectl only on the cluster and the object that a pane has shown.
//!
//! kubectl looks both up by name. Its tab can be run again, also in a restored session, so the check is a part of the
//! tab's command.

use std::{os::unix::process::CommandExt, process::Command};

use qd_command::{Failure, ResultExt};
use qd_kube::ObjectRef;
use qd_kube_client::{Client, ClientConfig, ClusterId, ClusterRef};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct GuardArgs {
    /// Run the words as a command if the context names the cluster with this ID
    #[arg(long, hide = true, value_name = "ID", requires_all = ["if_object", "if_uid"])]
    if_cluster: Option<ClusterId>,
    /// API path of the object for --if-uid
    #[arg(long, hide = true, value_name = "PATH", requires = "if_cluster")]
    if_object: Option<String>,
    /// UID that the object must have
    #[arg(long, hide = true, value_name = "UID", requires = "if_cluster")]
    if_uid: Option<String>,
}

/// Returns a command line that runs `command` unless the cluster or the object has been replaced.
pub(crate) fn guarded_command(cluster: &ClusterRef, object: &ObjectRef, command: Vec<String>) -> Vec<String> {
    let mut words = vec![qd_pane::executable(), "kube".to_owned()];
    let files = cluster.config.kubeconfig.as_ref();
    words.extend(files.map(|files| format!("--kubeconfig={}", files.display())));
    words.extend([
        format!("--context={}", object.context),
        format!("--if-cluster={}", cluster.id),
        format!("--if-object={}", object.path()),
        format!("--if-uid={}", object.uid),
        "--".to_owned(),
    ]);
    words.extend(command);
    words
}

impl GuardArgs {
    pub(super) fn is_set(&self) -> bool {
        self.if_cluster.is_some()
    }

    /// Checks the cluster and the object, and replaces this process by `command`. Returns only on failure.
    pub(super) fn exec(&self, config: &ClientConfig, command: &[String]) -> Result<(), Failure> {
        let (Some(path), Some(uid), [program, arguments @ ..]) = (&self.if_object, &self.if_uid, command) else {
            return Err(Failure::usage("--if-cluster needs a command"));
        };
        let read = async { Client::connect_to(config, self.if_cluster).await?.get(path).await };
        let object = qd_command::runtime("qd-kube", 1)?
            .block_on(read)
            .map_err(Failure::failed)?;
        if object["metadata"]["uid"].as_str().unwrap_or_default() != uid {
            let name = path.rsplit('/').next().unwrap_or(path);
            return Err(Failure::failed(format!(
                "refused: {name} was replaced by another object with the same name; select it in the table again"
            )));
        }
        Err(Command::new(program).args(arguments).exec()).context(format_args!("cannot run {program}"))
    }
}
