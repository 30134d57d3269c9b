//! Ties a logged error to the setting of its pod that leads to it: the user, the capabilities, a mount or a probe.
//!
//! A log's text is only compared with the settings. It never causes a request.

use std::{path::Path, time::Duration};

use futures::StreamExt;
use qd_diagnosis::Text;
use qd_host_model::evidence::{ErrorClass, ErrorMessage};
use qd_kube_client::{Client, percent_encode};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{
    advice::Command,
    causes::Cause,
    collect::MAX_CONCURRENT_LISTS,
    text::{brief, contains_any},
};
use crate::discovery::{array, text};

const MAX_PODS: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(3);
/// The kernel's default for `net.ipv4.ip_unprivileged_port_start`.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
const TOKEN_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The sources of volumes that the kubelet fills, and always mounts read-only.
const FILLED_SOURCES: [&str; 4] = ["configMap", "secret", "projected", "downwardAPI"];
/// The sources of volumes whose ownership the kubelet never changes.
const SOURCES_WITHOUT_FS_GROUP: [&str; 2] = ["hostPath", "nfs"];

/// A setting that explains an error.
pub(crate) struct Explanation {
    /// A redacted clause that follows the error.
    pub(crate) clause: String,
    pub(crate) advice: &'static str,
}

impl Explanation {
    fn new(clause: &str, advice: &'static str) -> Self {
        Self {
            clause: brief(clause),
            advice,
        }
    }
}

/// A volume at its place in a container.
pub(super) struct Mount<'a> {
    mount: &'a Value,
    volume: &'a Value,
}

impl<'a> Mount<'a> {
    /// Finds the volume of an element of `volumeMounts`.
    pub(super) fn new(spec: &'a Value, mount: &'a Value) -> Option<Self> {
        let mut volumes = array(&spec["volumes"]).iter();
        let volume = volumes.find(|volume| volume["name"] == mount["name"])?;
        Some(Self { mount, volume })
    }

    pub(super) fn volume(&self) -> &'a Value {
        self.volume
    }

    pub(super) fn path(&self) -> &'a str {
        text(&self.mount["mountPath"])
    }

    /// Returns the object that it has the files of, or else its name.
    pub(super) fn source(&self) -> String {
        let objects = [
            ("configmap", &self.volume["configMap"]["name"]),
            ("secret", &self.volume["secret"]["secretName"]),
            (
                "persistentvolumeclaim",
                &self.volume["persistentVolumeClaim"]["claimName"],
            ),
        ];
        match objects.into_iter().find(|(_, name)| name.is_string()) {
            Some((kind, name)) => format!("{kind}/{}", text(name)),
            None => format!("volume {}", text(&self.volume["name"])),
        }
    }

    fn is_filled(&self) -> bool {
        FILLED_SOURCES.iter().any(|source| self.volume[*source].is_object())
    }

    fn ignores_fs_group(&self) -> bool {
        SOURCES_WITHOUT_FS_GROUP
            .iter()
            .any(|source| self.volume[*source].is_object())
    }

    /// Returns whether it replaces a whole directory of the image.
    pub(super) fn hides_directory(&self) -> bool {
        !(self.is_filled() && self.mount["subPath"].is_string())
    }
}

/// A container in a pod's spec.
pub(crate) struct Settings<'a> {
    spec: &'a Value,
    container: &'a Value,
}

impl<'a> Settings<'a> {
    pub(crate) fn new(spec: &'a Value, name: &str) -> Option<Self> {
        let mut all = array(&spec["containers"]).iter().chain(array(&spec["initContainers"]));
        let container = all.find(|container| container["name"] == name)?;
        Some(Self { spec, container })
    }

    /// Returns a field of the container's `securityContext`, or else of the pod's.
    fn security(&self, field: &str) -> &'a Value {
        match &self.container["securityContext"][field] {
            Value::Null => &self.spec["securityContext"][field],
            own => own,
        }
    }

    /// Returns the words for the container's user, if the spec makes that another than root.
    fn user(&self) -> Option<String> {
        match self.security("runAsUser").as_u64() {
            Some(0) => None,
            Some(id) => Some(format!("runs as user {id} (runAsUser)")),
            None => (*self.security("runAsNonRoot") == true).then(|| "does not run as root (runAsNonRoot)".to_owned()),
        }
    }

    /// Returns the words for the user and the dropped capabilities, if the spec restricts either.
    fn restrictions(&self) -> Option<String> {
        let dropped = Vec::from_iter(array(&self.security("capabilities")["drop"]).iter().map(text));
        let drops = (!dropped.is_empty()).then(|| format!("drops the capabilities {}", dropped.join(", ")));
        let parts = Vec::from_iter(self.user().into_iter().chain(drops));
        (!parts.is_empty()).then(|| format!("the container {}", parts.join(" and ")))
    }

    /// Returns the innermost mount that has a path.
    fn mount_of(&self, error: &ErrorMessage) -> Option<Mount<'a>> {
        let path = Path::new(error.path.as_ref()?);
        let mounts = array(&self.container["volumeMounts"]).iter();
        mounts
            .filter_map(|mount| Mount::new(self.spec, mount))
            .filter(|mount| path.starts_with(mount.path()))
            .max_by_key(|mount| mount.path().len())
    }

    fn low_port(&self, error: &ErrorMessage) -> Option<Explanation> {
        let address = error
            .address
            .filter(|address| address.port() < FIRST_UNPRIVILEGED_PORT)?;
        let mut declared = array(&self.container["ports"]).iter();
        // Any other address may be that of a server which has denied something.
        let is_own = address.ip().is_unspecified() || declared.any(|port| port["containerPort"] == address.port());
        let restrictions = self.restrictions().filter(|_| is_own)?;
        Some(Explanation::new(
            &format!("port {} is privileged, and {restrictions}", address.port()),
            "Let the program listen on a port above 1023, and make that the Service's `targetPort`.",
        ))
    }

    fn denial(&self, error: &ErrorMessage) -> Option<Explanation> {
        let Some(mount) = self.mount_of(error) else {
            // Without these, it may be a database's or an API's refusal.
            let is_from_system =
                error.path.is_some() || contains_any(&error.text, &["not permitted", "eperm", "eacces"]);
            return Some(Explanation::new(
                &self.restrictions().filter(|_| is_from_system)?,
                "Use the user that the image is built for, or mount a volume where the program writes.",
            ));
        };
        let restrictions = self.restrictions().map(|words| format!(", and {words}"));
        let compare_owner = "Compare the owner and mode of the volume's files with the container's user.";
        let (group, advice) = if mount.ignores_fs_group() {
            ("fsGroup does not apply to a hostPath or nfs volume", compare_owner)
        } else if self.security("fsGroup").is_null() {
            (
                "the pod has no fsGroup",
                "Set `securityContext.fsGroup` to the group of the container's user.",
            )
        } else {
            ("the pod has an fsGroup", compare_owner)
        };
        let clause = format!(
            "{} is {}{}; {group}",
            mount.path(),
            mount.source(),
            restrictions.unwrap_or_default()
        );
        Some(Explanation::new(&clause, advice))
    }

    fn read_only(&self, error: &ErrorMessage) -> Option<Explanation> {
        match self.mount_of(error) {
            Some(mount) => (mount.is_filled() || mount.mount["readOnly"] == true).then(|| {
                Explanation::new(
                    &format!("{} is mounted read-only on {}", mount.source(), mount.path()),
                    "Let the program write elsewhere, or give it a writable volume there.",
                )
            }),
            None => (*self.security("readOnlyRootFilesystem") == true).then(|| {
                Explanation::new(
                    "the container has readOnlyRootFilesystem",
                    "Mount an `emptyDir` where the program writes.",
                )
            }),
        }
    }

    /// Explains a file or a directory's index that is missing.
    pub(crate) fn missing_file(&self, error: &ErrorMessage) -> Option<Explanation> {
        let Some(mount) = self.mount_of(error) else {
            let is_token = error.path.as_ref()?.starts_with(TOKEN_DIRECTORY);
            return (is_token && self.spec["automountServiceAccountToken"] == false).then(|| {
                Explanation::new(
                    "the pod has automountServiceAccountToken: false",
                    "Mount the token if the program is meant to call the API server.",
                )
            });
        };
        let (source, path) = (mount.source(), mount.path());
        // A database whose volume is moved starts empty, and writes to a layer that is deleted with its container.
        let advice = if mount.is_filled() || mount.volume["emptyDir"].is_object() {
            "Add the file to the volume, or mount the volume elsewhere. `subPath` mounts a single file."
        } else {
            "Add or restore the file in the volume. Move the mount only if the program stores no data there."
        };
        mount.hides_directory().then(|| {
            Explanation::new(
                &format!("{source} is mounted on {path}, and hides any files that the image has there"),
                advice,
            )
        })
    }

    fn full_volume(&self, error: &ErrorMessage) -> Option<Explanation> {
        let mount = self.mount_of(error)?;
        Some(Explanation::new(
            &format!("{} is {}", mount.path(), mount.source()),
            "Free space on that volume, or enlarge it.",
        ))
    }

    /// Explains the refusal of a probe by an error that names the pod's own address.
    fn probe_host(&self, error: &ErrorMessage, pod_address: &str) -> Option<Explanation> {
        let probes = ["readinessProbe", "livenessProbe", "startupProbe"].map(|probe| &self.container[probe]["httpGet"]);
        let lacks_host = |request: &&Value| {
            let mut headers = array(&request["httpHeaders"]).iter();
            request.is_object() && !headers.any(|header| text(&header["name"]).eq_ignore_ascii_case("host"))
        };
        let mut words = error.text.split(|c: char| !c.is_ascii_digit() && c != '.');
        let is_named = !pod_address.is_empty() && words.any(|word| word.trim_end_matches('.') == pod_address);
        (is_named && probes.iter().any(lacks_host)).then(|| {
            Explanation::new(
                "the probe sends the pod's address as its Host header",
                "Give the probe a `Host` header that the program accepts, in `httpGet.httpHeaders`.",
            )
        })
    }

    /// Returns the setting that explains an error of the container.
    pub(crate) fn explain(&self, error: &ErrorMessage) -> Option<Explanation> {
        match error.class {
            ErrorClass::Denied if is_denied_connection(error) => None,
            ErrorClass::Denied => self.low_port(error).or_else(|| self.denial(error)),
            ErrorClass::ReadOnly => self.read_only(error),
            ErrorClass::NotFound => self.missing_file(error),
            ErrorClass::NoSpace => self.full_volume(error),
            _ => None,
        }
    }
}

/// Returns whether the network has denied a call. Cilium returns `EPERM` for a Service without pods, to any user.
fn is_denied_connection(error: &ErrorMessage) -> bool {
    let is_listener = contains_any(&error.text, &["bind", "listen"]);
    error.path.is_none() && contains_any(&error.text, &["connect"]) && !is_listener
}

fn is_refused_probe(cause: &Cause<'_>) -> bool {
    (cause.probe.as_ref()).is_some_and(|probe| matches!(probe.status, Some(400..=499)))
}

fn may_have_setting(cause: &Cause<'_>) -> bool {
    use ErrorClass::{Denied, NoSpace, NotFound, ReadOnly};
    let Some(error) = cause.error() else { return false };
    is_refused_probe(cause)
        || matches!(error.class, Denied | ReadOnly)
        || matches!(error.class, NotFound | NoSpace) && error.path.is_some()
}

/// Requests a cause's pod, since a check stores few fields of each. Without it, the error is still quoted.
async fn explain_cause(client: &Client, cause: &mut Cause<'_>, deadline: Instant) -> Option<()> {
    let names = [&cause.object.namespace, &cause.object.name];
    let [namespace, name] = names.map(|name| percent_encode(name));
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let pod = timeout_at(deadline, client.get(&path)).await.ok()?.ok()?;
    let settings = Settings::new(&pod["spec"], &cause.container)?;
    let error = cause.error()?;
    let host = settings.probe_host(error, text(&pod["status"]["podIP"]));
    let explanation = host
        .filter(|_| is_refused_probe(cause))
        .or_else(|| settings.explain(error))?;
    cause.remark = Some(explanation.clause);
    cause.hint = Some(Text::new(explanation.advice, Vec::new()));
    cause.step = None;
    cause.command = Some(Command::edit(&cause.subject));
    Some(())
}

/// Adds the setting to each cause whose error it explains.
pub(super) async fn attach(client: &Client, causes: &mut [Cause<'_>]) {
    let deadline = Instant::now() + TIMEOUT;
    let mut requests = Vec::new();
    for cause in causes {
        if requests.len() < MAX_PODS && cause.object.kind == "pod" && may_have_setting(cause) {
            requests.push(explain_cause(client, cause, deadline));
        }
    }
    let mut pending = futures::stream::iter(requests).buffer_unordered(MAX_CONCURRENT_LISTS);
    while pending.next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use qd_catalog::Catalog;
    use serde_json::json;

    use super::*;

    fn spec() -> Value {
        json!({
            "securityContext": {"runAsUser": 33},
            "volumes": [{"name": "a", "configMap": {"name": "site"}}, {"name": "b", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{
                "name": "app",
                "securityContext": {"readOnlyRootFilesystem": true},
                "readinessProbe": {"httpGet": {"port": 80}},
                "volumeMounts": [{"name": "a", "mountPath": "/srv"}, {"name": "b", "mountPath": "/srv/data"}],
            }],
        })
    }

    fn error(line: &str) -> ErrorMessage {
        Catalog::current().read_entry(None, None, line).message
    }

    #[test]
    fn an_error_is_tied_only_to_a_setting_that_leads_to_it() {
        let spec = spec();
        let settings = Settings::new(&spec, "app").unwrap();
        for (line, expected) in [
            ("bind 0.0.0.0:80: permission denied", Some("port 80 is privileged")),
            ("bind 0.0.0.0:8080: permission denied", None),
            ("permission denied for table orders", None),
            ("dial tcp 10.96.0.7:5432: connect: operation not permitted", None),
            ("mkdir /srv/data/a: permission denied", Some("no fsGroup")),
            ("mkdir /var/cache: permission denied", Some("runs as user 33")),
            (
                "open /srv/a.ini: read-only file system",
                Some("configmap/site is mounted read-only"),
            ),
            ("open /tmp/a: read-only file system", Some("readOnlyRootFilesystem")),
            ("open /srv/data/a: read-only file system", None),
            (
                "open /srv/main.js: no such file",
                Some("configmap/site is mounted on /srv"),
            ),
            ("open /srv2/main.js: no such file", None),
            ("write /srv/data/a: no space left", Some("persistentvolumeclaim/data")),
        ] {
            let clause = settings.explain(&error(line)).map(|found| found.clause);
            assert_eq!(clause.is_some(), expected.is_some(), "{line}: {clause:?}");
            assert!(
                clause.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{line}"
            );
        }
    }

    #[test]
    fn fs_group_is_advised_only_for_a_volume_that_it_applies_to() {
        for (source, is_advised) in [("hostPath", false), ("nfs", false), ("persistentVolumeClaim", true)] {
            let mut spec = spec();
            spec["volumes"][1] = json!({"name": "b", source: {}});
            let settings = Settings::new(&spec, "app").unwrap();
            let found = settings
                .explain(&error("mkdir /srv/data/a: permission denied"))
                .unwrap();
            assert_eq!(found.advice.contains("fsGroup"), is_advised, "{source}");
        }
    }

    #[test]
    fn only_a_volume_without_data_is_to_be_mounted_elsewhere() {
        let spec = spec();
        let settings = Settings::new(&spec, "app").unwrap();
        for (path, is_movable) in [("/srv/main.js", true), ("/srv/data/base", false)] {
            let found = settings.explain(&error(&format!("open {path}: no such file"))).unwrap();
            assert_eq!(found.advice.contains("elsewhere"), is_movable, "{path}");
        }
    }

    #[test]
    fn a_probes_host_is_blamed_only_for_the_pods_own_address() {
        let spec = spec();
        let settings = Settings::new(&spec, "app").unwrap();
        let refusal = error("host 10.0.0.21:80 is not allowed");
        assert!(settings.probe_host(&refusal, "10.0.0.21").is_some());
        assert!(settings.probe_host(&refusal, "10.0.0.2").is_none());
    }
}
