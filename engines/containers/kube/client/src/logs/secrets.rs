//! Reads the secrets that a pod's spec has as literal values.

use qd_redact::{SecretValues, detach_locations};
use serde_json::Value;

use super::source::elements;

/// Makes this process mask the secrets in a pod's variables wherever its containers log them.
pub fn install_secrets(pod: &Value) {
    let mut secrets = SecretValues::default();
    secrets.add_name(pod["metadata"]["namespace"].as_str().unwrap_or_default());
    for container in elements(&pod["spec"], ["containers", "initContainers", "ephemeralContainers"]) {
        secrets.add_name(container["name"].as_str().unwrap_or_default());
        for variable in elements(container, ["env"]) {
            if let Some((name, value)) = variable["name"].as_str().zip(variable["value"].as_str()) {
                secrets.add_variable(&detach_locations(&format!("{name}={value}")));
            }
        }
    }
    secrets.install();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn literal_secrets_are_masked_and_other_values_stay() {
        let env = json!([
            {"name": "DATABASE_URL", "value": "postgres://shop:Vt8xQ2mZ#r5Kp@db/shop"},
            {"name": "API_TOKEN", "valueFrom": {"secretKeyRef": {"name": "tokens", "key": "api"}}},
            {"name": "SERVICE_AUTH", "value": "http://10.20.30.40:9002"},
            {"name": "DB_PASSWORD", "value": "checkout"},
        ]);
        install_secrets(&json!({"spec": {"initContainers": [{"name": "checkout", "env": env}]}}));
        assert_eq!(
            qd_redact::redact_known_values("checkout: bad port 'Vt8xQ2mZ' for 10.20.30.40"),
            "checkout: bad port '[redacted]' for 10.20.30.40"
        );
    }
}
