//! The fields of a pod that the runner accepts but does not apply.

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

/// The key of an object, one of its fields, and the values that need no warning: Kubernetes' default, which the API
/// server fills in, and those that describe what the runner does anyway.
type Field = (&'static str, &'static str, &'static [&'static str]);

const NEVER_APPLIED: &[Field] = &[
    ("spec", "dnsPolicy", &["ClusterFirst", "Default"]),
    ("spec", "hostUsers", &["true"]),
    ("spec", "subdomain", &[]),
    ("spec", "terminationGracePeriodSeconds", &["30", "0"]),
    ("containers", "terminationMessagePath", &["/dev/termination-log"]),
    ("containers", "terminationMessagePolicy", &["File"]),
    ("resizePolicy", "restartPolicy", &["NotRequired"]),
    ("securityContext", "appArmorProfile", &[]),
    ("securityContext", "fsGroup", &[]),
    ("securityContext", "fsGroupChangePolicy", &[]),
    ("securityContext", "runAsGroup", &[]),
    ("securityContext", "runAsNonRoot", &["false"]),
    ("securityContext", "runAsUser", &[]),
    ("securityContext", "seccompProfile", &[]),
    ("securityContext", "supplementalGroups", &[]),
    ("securityContext", "supplementalGroupsPolicy", &["Merge"]),
    ("configMap", "defaultMode", DEFAULT_MODE),
    ("downwardAPI", "defaultMode", DEFAULT_MODE),
    ("projected", "defaultMode", DEFAULT_MODE),
    ("secret", "defaultMode", DEFAULT_MODE),
    ("items", "mode", DEFAULT_MODE),
];
/// 0644.
const DEFAULT_MODE: &[&str] = &["420"];

/// The fields that a cluster's scheduler or admission applies, so that they have no effect without one.
const APPLIED_BY_CLUSTER: &[Field] = &[
    ("spec", "affinity", &[]),
    ("spec", "automountServiceAccountToken", &["false"]),
    ("spec", "nodeName", &[]),
    ("spec", "nodeSelector", &[r#"{"kubernetes.io/arch":"wasm32-wasi"}"#]),
    ("spec", "overhead", &[]),
    ("spec", "preemptionPolicy", &["PreemptLowerPriority"]),
    ("spec", "priority", &["0"]),
    ("spec", "priorityClassName", &[]),
    ("spec", "runtimeClassName", &[]),
    ("spec", "schedulerName", &["default-scheduler"]),
    ("spec", "schedulingGates", &[]),
    ("spec", "serviceAccount", &["default"]),
    ("spec", "serviceAccountName", &["default"]),
    ("spec", "topologySpreadConstraints", &[]),
    ("resources", "requests", &[]),
];

/// Returns a warning that names the pod's fields without effect, if it has any. `node` is the runner's name.
pub(crate) fn warning(pod: &Pod, node: &str, has_cluster: bool) -> Option<String> {
    let mut fields = NEVER_APPLIED.to_vec();
    if !has_cluster {
        fields.extend(APPLIED_BY_CLUSTER);
    }
    let mut spec = pod.spec.clone()?;
    // The runner fills in its own name.
    spec.node_name.take_if(|name| name.as_str() == node);
    let spec = serde_json::to_value(spec).ok()?;
    let mut paths = Vec::new();
    collect(&fields, "spec", "spec", &spec, &mut paths);
    paths.sort();
    (!paths.is_empty()).then(|| format!("unsupported fields have no effect: {}", paths.join(", ")))
}

/// Adds the paths of the `fields` that are set in `value`. The items of a list count under the list's key.
fn collect(fields: &[Field], path: &str, key: &str, value: &Value, paths: &mut Vec<String>) {
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        collect(fields, &format!("{path}.{index}"), key, item, paths);
    }
    let key = if key == "initContainers" { "containers" } else { key };
    for (name, child) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        let Some((_, _, harmless)) = fields.iter().find(|field| field.0 == key && field.1 == name) else {
            collect(fields, &path, name, child, paths);
            continue;
        };
        let text = child.as_str().map_or_else(|| child.to_string(), str::to_owned);
        if !matches!(text.as_str(), "" | "{}" | "[]") && !harmless.contains(&text.as_str()) {
            paths.push(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_without_effect_are_named_unless_they_have_their_default() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": {
            "dnsPolicy": "ClusterFirst",
            "nodeName": "edge",
            "terminationGracePeriodSeconds": 60,
            "nodeSelector": {"disk": "ssd"},
            "containers": [{"name": "a", "securityContext": {"runAsUser": 7, "readOnlyRootFilesystem": true}}],
            "volumes": [
                {"name": "a", "secret": {"secretName": "a", "defaultMode": 0o644}},
                {"name": "b", "secret": {"secretName": "b", "defaultMode": 0o400}},
            ],
        }});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(
            warning(&pod, "edge", true).unwrap(),
            "unsupported fields have no effect: spec.containers.0.securityContext.runAsUser, \
             spec.terminationGracePeriodSeconds, spec.volumes.1.secret.defaultMode"
        );
        let standalone = warning(&pod, "edge", false).unwrap();
        assert!(standalone.contains("spec.nodeSelector") && !standalone.contains("nodeName"));
        assert!(warning(&pod, "other", false).unwrap().contains("spec.nodeName"));
        assert_eq!(warning(&Pod::default(), "edge", false), None);
    }
}
