//! The limits of containers, and their conversion from thousandths.

use k8s_openapi::api::core::v1::Container;
use qd_core::kube_quantity::parse_millis;

/// Converts thousandths to whole units, rounded up.
pub(crate) fn units(millis: u128) -> u64 {
    millis.div_ceil(1000).try_into().unwrap_or(u64::MAX)
}

/// Returns a container's limit for `cpu` or `memory` in thousandths. Zero counts as unset, as in Kubernetes.
pub(crate) fn limit(container: &Container, resource: &str) -> Option<u128> {
    let limit = container.resources.as_ref()?.limits.as_ref()?.get(resource)?;
    parse_millis(&limit.0).filter(|limit| *limit > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_exact() {
        for (text, expected) in [
            ("0.1", 100),
            ("250m", 250),
            ("1.5Ki", 1_536_000),
            ("12e3", 12_000_000),
            ("1n", 1),
        ] {
            assert_eq!(parse_millis(text), Some(expected), "{text}");
        }
        assert_eq!(parse_millis("129M").map(units), Some(129_000_000));
        assert_eq!(parse_millis("1Ei").map(units), Some(1 << 60));
        for text in ["", "Mi", "64MB", "64mi", "-1", "1.2.3", "1e99", "1 Gi", "1K"] {
            assert_eq!(parse_millis(text), None, "{text}");
        }
    }
}
