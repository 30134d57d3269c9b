//! Checks of a pod: invalid values, fields that the runner cannot honour, and missing permissions.

use std::{
    collections::HashSet,
    path::{Component, Path},
};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use qd_core::kube_quantity::parse_millis;
use serde_json::Value;

use crate::{RunnerConfig, environment, mounts};

const MAX_CONTAINERS: usize = 64;

/// A finding about the field at a dotted path, such as `spec.containers.0.image`.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) path: String,
    pub(crate) message: String,
}

/// Returns the accepted fields of the object under `key`, or `None` if all of Kubernetes' fields are accepted.
///
/// Besides what the runner implements, these are the fields for the scheduler and those that restrict abilities which
/// a WASI program lacks anyway.
pub(crate) fn accepted_fields(key: &str) -> Option<&'static str> {
    Some(match key {
        "spec" => {
            "containers initContainers volumes restartPolicy activeDeadlineSeconds imagePullSecrets hostname hostNetwork \
             nodeName nodeSelector affinity tolerations topologySpreadConstraints schedulerName schedulingGates priority \
             priorityClassName preemptionPolicy runtimeClassName overhead os serviceAccount serviceAccountName subdomain \
             automountServiceAccountToken dnsPolicy enableServiceLinks terminationGracePeriodSeconds securityContext hostUsers"
        }
        "containers" | "initContainers" => {
            "name image imagePullPolicy command args workingDir env envFrom resources volumeMounts ports resizePolicy \
             securityContext terminationMessagePath terminationMessagePolicy"
        }
        "securityContext" => {
            "runAsUser runAsGroup runAsNonRoot fsGroup fsGroupChangePolicy supplementalGroups supplementalGroupsPolicy \
             allowPrivilegeEscalation capabilities readOnlyRootFilesystem seccompProfile appArmorProfile"
        }
        "capabilities" => "drop",
        "resources" => "limits requests",
        "limits" => "cpu memory",
        "volumes" => "name emptyDir configMap secret projected downwardAPI hostPath",
        "emptyDir" => "sizeLimit",
        "sources" => "configMap secret downwardAPI serviceAccountToken",
        "volumeMounts" => "name mountPath readOnly subPath subPathExpr recursiveReadOnly mountPropagation",
        _ => return None,
    })
}

/// Returns the allowed values of an enumeration.
fn choices(parent: &str, key: &str) -> Option<&'static [&'static str]> {
    Some(match (parent, key) {
        ("spec", "restartPolicy") => &["Always", "OnFailure", "Never"],
        ("containers" | "initContainers", "imagePullPolicy") => &["Always", "IfNotPresent", "Never"],
        ("volumeMounts", "mountPropagation") => &["None", "HostToContainer"],
        ("hostPath", "type") => &["Directory", "DirectoryOrCreate"],
        ("resourceFieldRef", "resource") => &["limits.cpu", "limits.memory", "requests.cpu", "requests.memory"],
        _ => return None,
    })
}

/// Returns the fields that the object under `key` must have, and those of which it must have exactly one.
fn required_fields(key: &str) -> (&'static str, &'static str) {
    match key {
        "spec" => ("containers", ""),
        "containers" | "initContainers" => ("name image", ""),
        "env" | "volumes" | "configMap" | "configMapRef" | "secretRef" => ("name", ""),
        "configMapKeyRef" | "secretKeyRef" => ("name key", ""),
        "volumeMounts" => ("name mountPath", ""),
        "hostPath" | "items" | "serviceAccountToken" => ("path", ""),
        "fieldRef" => ("fieldPath", ""),
        "resourceFieldRef" => ("resource", ""),
        "valueFrom" => ("", "configMapKeyRef secretKeyRef fieldRef resourceFieldRef"),
        "envFrom" => ("", "configMapRef secretRef"),
        "secret" => ("", "secretName name"),
        _ => ("", ""),
    }
}

/// Returns whether a name is a DNS subdomain, which also makes it a safe file name.
pub(crate) fn is_dns_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 253
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || c == '-' || c == '.')
}

/// Returns whether a path stays inside the directory to which it is relative.
pub(crate) fn is_contained(path: &str) -> bool {
    Path::new(path)
        .components()
        .all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    }
}

struct Checker<'a> {
    pod: &'a Pod,
    problems: Vec<Problem>,
}

impl Checker<'_> {
    fn report(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.problems.push(Problem {
            path: path.into(),
            message: message.into(),
        });
    }

    /// Checks the value under `key`. The items of a list are checked under the list's key.
    fn walk(&mut self, path: &str, key: &str, value: &Value) {
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.walk(&format!("{path}.{index}"), key, item);
        }
        let Some(fields) = value.as_object() else { return };
        let has = |name: &&str| is_set(&value[*name]);
        let (required, alternatives) = required_fields(key);
        for name in required.split_whitespace().filter(|name| !has(name)) {
            self.report(path, format!("missing field `{name}`"));
        }
        if !alternatives.is_empty() && alternatives.split(' ').filter(has).count() != 1 {
            self.report(
                path,
                format!("expected exactly one of {}", alternatives.replace(' ', ", ")),
            );
        }
        for pair in [["value", "valueFrom"], ["subPath", "subPathExpr"]]
            .iter()
            .filter(|pair| pair.iter().all(has))
        {
            self.report(path, format!("`{}` cannot be combined", pair.join("` and `")));
        }
        if key == "volumes" && fields.len() > 2 {
            self.report(path, "a volume cannot have more than one type");
        }
        if key == "ports" && has(&"hostPort") && value["hostPort"] != value["containerPort"] {
            self.report(
                format!("{path}.hostPort"),
                "unsupported `hostPort`: it must equal `containerPort`",
            );
        }
        for (name, field) in fields.iter().filter(|(_, field)| is_set(field)) {
            let path = format!("{path}.{name}");
            if accepted_fields(key).is_some_and(|accepted| !accepted.split_whitespace().any(|word| word == name)) {
                if field.as_object().is_none_or(|fields| !fields.is_empty()) {
                    self.report(path, format!("unsupported field `{name}`"));
                }
            } else if let Some(text) = field.as_str() {
                if let Some(expected) = self.expected(key, name, text) {
                    self.report(path, format!("invalid {name} `{text}`: expected {expected}"));
                }
            } else {
                self.walk(&path, name, field);
            }
        }
    }

    /// Describes the valid values of a text field if `text` is not one.
    fn expected(&self, parent: &str, key: &str, text: &str) -> Option<String> {
        if let Some(choices) = choices(parent, key) {
            return (!choices.contains(&text)).then(|| format!("one of {}", choices.join(", ")));
        }
        let (is_valid, expected) = match (parent, key) {
            ("containers" | "initContainers" | "volumes", "name") => {
                (is_dns_name(text), "lower-case letters, digits and `-`")
            }
            ("env", "name") | ("envFrom", "prefix") => (!text.contains(['=', '\0']), "a name without `=`"),
            ("limits" | "requests", _) | ("emptyDir", "sizeLimit") | ("resourceFieldRef", "divisor") => {
                (parse_millis(text).is_some(), "a quantity such as 64Mi or 500m")
            }
            ("items" | "serviceAccountToken", "path") | ("volumeMounts", "subPath" | "subPathExpr") => {
                (is_contained(text), "a relative path without `..`")
            }
            ("hostPath", "path") | ("containers" | "initContainers", "workingDir") => (
                text.starts_with('/') && is_contained(text.trim_start_matches('/')),
                "an absolute path without `..`",
            ),
            ("volumeMounts", "mountPath") => (is_contained(text.trim_start_matches('/')), "a path without `..`"),
            ("volumeMounts", "name") => {
                let mut volumes = self.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
                (
                    volumes.any(|volume| volume.name == text),
                    "the name of a volume in `spec.volumes`",
                )
            }
            ("fieldRef", "fieldPath") => (
                environment::field(self.pod, "", text).is_some(),
                "a field of the downward API, such as metadata.name",
            ),
            _ => return None,
        };
        (!is_valid).then(|| expected.to_owned())
    }

    /// Reports each repeated value of `key` in the given lists.
    fn unique(&mut self, lists: &[(String, &Value)], key: &str) {
        let mut seen = HashSet::new();
        for (path, list) in lists {
            for (index, item) in list.as_array().into_iter().flatten().enumerate() {
                if let Some(text) = item[key]
                    .as_str()
                    .filter(|text| !seen.insert(text.trim_end_matches('/')))
                {
                    self.report(format!("{path}.{index}.{key}"), format!("duplicate {key} `{text}`"));
                }
            }
        }
    }
}

/// Returns the reasons for which no runner can run the pod.
pub(crate) fn check(pod: &Pod) -> Vec<Problem> {
    let mut checker = Checker {
        pod,
        problems: Vec::new(),
    };
    let Some(spec) = &pod.spec else {
        checker.report("spec", "missing field `spec`");
        return checker.problems;
    };
    let json = serde_json::to_value(spec).unwrap_or_default();
    checker.walk("spec", "spec", &json);
    let [init, main, volumes] =
        ["initContainers", "containers", "volumes"].map(|key| (format!("spec.{key}"), &json[key]));
    let lists = [init, main];
    checker.unique(&lists, "name");
    checker.unique(&[volumes], "name");
    for (path, list) in &lists {
        for (index, container) in list.as_array().into_iter().flatten().enumerate() {
            checker.unique(
                &[(format!("{path}.{index}.volumeMounts"), &container["volumeMounts"])],
                "mountPath",
            );
        }
    }
    if spec.init_containers.iter().flatten().count() + spec.containers.len() > MAX_CONTAINERS {
        checker.report(
            "spec.containers",
            format!("a pod may have at most {MAX_CONTAINERS} containers"),
        );
    }
    if spec.active_deadline_seconds.is_some_and(|seconds| seconds <= 0) {
        checker.report(
            "spec.activeDeadlineSeconds",
            "invalid activeDeadlineSeconds: expected a positive number",
        );
    }
    checker.problems
}

/// Returns a field of `securityContext` that a container would violate if it ran with these IDs.
fn violated_identity(spec: &PodSpec, uid: u32, gid: u32) -> Option<&'static str> {
    let of_pod = spec.security_context.clone().unwrap_or_default();
    let mut containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    containers.find_map(|container| {
        let own = container.security_context.clone().unwrap_or_default();
        let user = own.run_as_user.or(of_pod.run_as_user);
        let group = own.run_as_group.or(of_pod.run_as_group);
        if user.is_some_and(|user| user != i64::from(uid)) {
            Some("runAsUser")
        } else if group.is_some_and(|group| group != i64::from(gid)) {
            Some("runAsGroup")
        } else if uid == 0 && own.run_as_non_root.or(of_pod.run_as_non_root) == Some(true) {
            Some("runAsNonRoot")
        } else {
            None
        }
    })
}

/// Returns the permissions that the pod needs and the runner lacks.
pub(crate) fn check_permissions(pod: &Pod, config: &RunnerConfig) -> Vec<Problem> {
    let mut checker = Checker {
        pod,
        problems: Vec::new(),
    };
    let Some(spec) = &pod.spec else { return Vec::new() };
    if spec.host_network == Some(true) && !config.allow_network {
        checker.report(
            "spec.hostNetwork",
            "network access is not allowed; pass --allow-network",
        );
    }
    let has_host_path = spec.volumes.iter().flatten().any(|volume| volume.host_path.is_some());
    let uid = rustix::process::geteuid().as_raw();
    let gid = rustix::process::getegid().as_raw();
    // Only the host's files and sockets have an owner. A program without them cannot act as any user.
    if (has_host_path || config.allow_network)
        && let Some(field) = violated_identity(spec, uid, gid)
    {
        let access = if has_host_path { "hostPath volume" } else { "network" };
        let message = format!(
            "`{field}` cannot be applied: the pod would use its {access} as {uid}:{gid}; run qd as the pod's user, or \
             remove the field"
        );
        checker.report("spec.securityContext", message);
    }
    for (index, volume) in spec.volumes.iter().flatten().enumerate() {
        if let Some(path) = volume.host_path.as_ref().map(|source| &source.path)
            && mounts::split_host_path(path, &config.allowed_host_paths).is_none()
        {
            let message = format!("`{path}` is not allowed; pass --allow-host-path with it or a parent directory");
            checker.report(format!("spec.volumes.{index}.hostPath"), message);
        }
    }
    checker.problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_containers_identity_overrides_the_pods() {
        let non_root = json!({"runAsNonRoot": true});
        for (of_pod, of_container, uid, expected) in [
            (non_root.clone(), json!({}), 0, Some("runAsNonRoot")),
            (non_root.clone(), json!({}), 7, None),
            (non_root.clone(), json!({"runAsNonRoot": false}), 0, None),
            (json!({"runAsNonRoot": false}), non_root, 0, Some("runAsNonRoot")),
            (json!({"runAsUser": 0}), json!({}), 7, Some("runAsUser")),
            (json!({"runAsUser": 8}), json!({"runAsUser": 7}), 7, None),
            (
                json!({"runAsUser": 7, "runAsGroup": 8}),
                json!({}),
                7,
                Some("runAsGroup"),
            ),
        ] {
            let spec = json!({
                "securityContext": of_pod,
                "containers": [{"name": "a", "securityContext": of_container}],
            });
            let spec = serde_json::from_value(spec).unwrap();
            assert_eq!(violated_identity(&spec, uid, uid), expected, "{spec:?}");
        }
    }
}
