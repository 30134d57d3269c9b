//! The variables of containers: the names that service links may set, and the secrets that a log may quote.

use qd_redact::{SecretValues, detach_locations, is_secret_field};
use serde::Deserialize;

use super::collect::Cluster;

/// The ends of variables whose value a password may equal. It then stays readable as a name.
const NAME_SUFFIXES: [&str; 4] = ["USER", "USERNAME", "DB", "DATABASE"];

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Variable {
    name: String,
    value: Option<String>,
}

impl Variable {
    /// Returns `NAME=value` if redaction needs that. A URL or a list of options may have a secret under any name.
    fn assignment(&self) -> Option<String> {
        let value = self.value.as_ref()?;
        let may_have_secret = is_secret_field(&self.name, value.as_bytes()) || value.contains(['@', '=']);
        let is_name = NAME_SUFFIXES.iter().any(|suffix| self.name.ends_with(suffix));
        (may_have_secret || is_name).then(|| format!("{}={value}", self.name))
    }
}

/// The variables of one container.
#[derive(Default, Deserialize)]
#[serde(from = "Option<Vec<Variable>>")]
pub(super) struct Variables {
    /// The names that end in `_HOST` or `_PORT`.
    pub(super) address_names: Box<[String]>,
    assignments: Box<[String]>,
}

impl From<Option<Vec<Variable>>> for Variables {
    fn from(variables: Option<Vec<Variable>>) -> Variables {
        let variables = variables.unwrap_or_default();
        let assignments = variables.iter().filter_map(Variable::assignment).collect();
        let names = variables.into_iter().map(|variable| variable.name);
        Variables {
            address_names: names
                .filter(|name| name.ends_with("_HOST") || name.ends_with("_PORT"))
                .collect(),
            assignments,
        }
    }
}

/// Makes this process mask the literal secrets of all pods in the logs and messages that a check quotes.
pub(super) fn install_secrets(cluster: &Cluster) {
    let mut secrets = SecretValues::default();
    // Replicas have the same variables.
    let mut assignments = std::collections::HashSet::new();
    for pod in cluster.pods() {
        for container in pod.spec.init_containers.iter().chain(&pod.spec.containers) {
            secrets.add_name(&pod.metadata.namespace);
            secrets.add_name(&container.name);
            assignments.extend(&container.env.assignments);
        }
    }
    for assignment in assignments {
        secrets.add_variable(&detach_locations(assignment));
    }
    cluster.objects.keys().for_each(|object| secrets.add_name(&object.name));
    secrets.install();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_values_that_redaction_needs_are_kept() {
        let variables = Variables::deserialize(json!([
            {"name": "DB_HOST", "value": "db"},
            {"name": "DB_USER", "value": "shop"},
            {"name": "DB_PASSWORD", "value": "plum4711"},
            {"name": "QUEUE", "value": "amqp://app:pear0815@mq"},
            {"name": "API_TOKEN", "valueFrom": {}},
        ]))
        .unwrap();
        assert_eq!(*variables.address_names, ["DB_HOST"]);
        assert_eq!(
            *variables.assignments,
            ["DB_USER=shop", "DB_PASSWORD=plum4711", "QUEUE=amqp://app:pear0815@mq"]
        );
    }
}
