//! CPU and memory quantities, and the requests and limits of pods.

use qd_core::kube_quantity::parse_quantity;
use serde::{Deserialize, Deserializer};

use crate::json::nullable;

const MEBIBYTE: f64 = 1_048_576.0;

/// Formats cores as millicores. Like `kubectl top`, it rounds up.
pub(crate) fn format_cpu(cores: f64) -> String {
    format!("{:.0}m", ((cores * 1e9).round() / 1e6).ceil())
}

/// Formats bytes as mebibytes. Like `kubectl top`, it rounds down.
pub(crate) fn format_memory(bytes: f64) -> String {
    format!("{:.0}Mi", (bytes / MEBIBYTE).floor())
}

/// Formats a share in whole percent, rounded down. Returns `None` without a bound above zero.
pub(crate) fn format_share(part: Option<f64>, whole: Option<f64>) -> Option<String> {
    // The small addend undoes the error of binary fractions, which would turn 0.29 of 1 into 28%.
    let percent = part? * 100.0 / whole.filter(|whole| *whole > 0.0)? + 1e-9;
    Some(format!("{:.0}%", percent.floor()))
}

/// The CPU in cores and the memory in bytes of a resource list. Either may be unset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Amounts {
    #[serde(deserialize_with = "quantity")]
    pub(crate) cpu: Option<f64>,
    #[serde(deserialize_with = "quantity")]
    pub(crate) memory: Option<f64>,
}

fn quantity<'de, D: Deserializer<'de>>(input: D) -> Result<Option<f64>, D::Error> {
    Ok(Option::<String>::deserialize(input)?
        .as_deref()
        .and_then(parse_quantity))
}

impl Amounts {
    pub(crate) const ZERO: Amounts = Amounts {
        cpu: Some(0.0),
        memory: Some(0.0),
    };

    fn combine(self, other: Amounts, operation: fn(Option<f64>, Option<f64>) -> Option<f64>) -> Amounts {
        Amounts {
            cpu: operation(self.cpu, other.cpu),
            memory: operation(self.memory, other.memory),
        }
    }

    /// Adds two lists. An unset amount counts as zero.
    pub(crate) fn plus(self, other: Amounts) -> Amounts {
        self.combine(other, |a, b| Some(a.unwrap_or(0.0) + b.unwrap_or(0.0)))
    }

    /// Adds two lists. The sum is unset if either amount is.
    pub(crate) fn plus_if_set(self, other: Amounts) -> Amounts {
        self.combine(other, |a, b| Some(a? + b?))
    }

    fn max(self, other: Amounts) -> Amounts {
        self.combine(other, |a, b| Some(a.unwrap_or(0.0).max(b.unwrap_or(0.0))))
    }

    fn or(self, other: Amounts) -> Amounts {
        self.combine(other, Option::or)
    }
}

/// The `resources` of a container or pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Requirements {
    #[serde(deserialize_with = "nullable")]
    pub(crate) requests: Amounts,
    #[serde(deserialize_with = "nullable")]
    pub(crate) limits: Amounts,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    resources: Requirements,
    restart_policy: Option<String>,
}

impl Container {
    fn is_sidecar(&self) -> bool {
        self.restart_policy.as_deref() == Some("Always")
    }
}

/// The parts of a pod's spec that claim CPU and memory.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodResources {
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    resources: Requirements,
    overhead: Amounts,
}

impl PodResources {
    /// Returns the totals while the pod runs. It has no limit if one of its containers has none.
    pub(crate) fn while_running(&self) -> Requirements {
        let sidecars = self.init_containers.iter().filter(|container| container.is_sidecar());
        let (mut requests, mut limits) = (Amounts::ZERO, Amounts::ZERO);
        for Container { resources, .. } in self.containers.iter().chain(sidecars) {
            (requests, limits) = (requests.plus(resources.requests), limits.plus_if_set(resources.limits));
        }
        Requirements {
            requests: self.resources.requests.or(requests),
            limits: self.resources.limits.or(limits),
        }
    }

    /// Returns the requests or limits as the scheduler counts them, with the peak of the init containers.
    pub(crate) fn reserved(&self, select: fn(&Requirements) -> Amounts) -> Amounts {
        let (mut sidecars, mut peak) = (Amounts::ZERO, Amounts::ZERO);
        for container in &self.init_containers {
            let during = sidecars.plus(select(&container.resources));
            peak = peak.max(during);
            if container.is_sidecar() {
                sidecars = during;
            }
        }
        let own = self.containers.iter().map(|container| select(&container.resources));
        let total = own.fold(sidecars, Amounts::plus).max(peak);
        select(&self.resources).or(total).plus(self.overhead)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn quantities_are_parsed_and_rounded_as_kubectl_does() {
        for (text, cpu) in [
            ("250m", "250m"),
            ("1.5", "1500m"),
            ("1n", "1m"),
            ("7000u", "7m"),
            ("1e-1", "100m"),
        ] {
            assert_eq!(parse_quantity(text).map(format_cpu).as_deref(), Some(cpu), "{text}");
        }
        for (text, memory) in [
            ("1Gi", "1024Mi"),
            ("1G", "953Mi"),
            ("2047Ki", "1Mi"),
            ("129e6", "123Mi"),
            ("0", "0Mi"),
        ] {
            assert_eq!(
                parse_quantity(text).map(format_memory).as_deref(),
                Some(memory),
                "{text}"
            );
        }
        assert_eq!(parse_quantity("2E"), Some(2e18));
        for text in ["", "Mi", "1i", "1K", "1mi", "1MB", "-1", "inf", "1e999"] {
            assert_eq!(parse_quantity(text), None, "{text}");
        }
        assert_eq!(format_share(Some(0.29), Some(1.0)).as_deref(), Some("29%"));
        assert_eq!(format_share(Some(1.0), Some(0.0)), None);
    }

    #[test]
    fn init_containers_count_for_the_scheduler_and_sidecars_always() {
        let resources = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
        let mut spec = json!({
            "initContainers": [{"resources": resources("1"), "restartPolicy": "Always"}, {"resources": resources("8")}],
            "containers": [{"resources": resources("2")}, {"resources": {"requests": {"cpu": "4"}}}],
            "overhead": {"cpu": "16"},
        });
        let totals = |spec: &serde_json::Value| {
            let pod = PodResources::deserialize(spec).unwrap();
            let Requirements { requests, limits } = pod.while_running();
            [
                requests.cpu,
                limits.cpu,
                pod.reserved(|resources| resources.requests).cpu,
            ]
        };
        assert_eq!(totals(&spec), [Some(7.0), None, Some(25.0)]);
        spec["resources"] = resources("32");
        assert_eq!(totals(&spec), [Some(32.0), Some(32.0), Some(48.0)]);
    }
}
