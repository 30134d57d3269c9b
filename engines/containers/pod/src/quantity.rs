//! Kubernetes quantities, such as `64Mi`, `0.5` and `1e6`.

use k8s_openapi::{api::core::v1::Container, apimachinery::pkg::api::resource::Quantity};

/// Returns a quantity in thousandths, rounded up, or `None` if it is invalid or negative.
pub(crate) fn millis(quantity: &Quantity) -> Option<u128> {
    let text = quantity.0.strip_prefix('+').unwrap_or(&quantity.0);
    let (number, suffix) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(text.len()),
    );
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut value: u128 = format!("{whole}{fraction}").parse().ok()?;
    let mut exponent = 3 - i32::try_from(fraction.len()).ok()?;
    if let Some(power) = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]
        .iter()
        .position(|unit| *unit == suffix)
    {
        value = value.checked_mul(1024 << (10 * power))?;
    } else if let Some(power) = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"]
        .iter()
        .position(|unit| *unit == suffix)
    {
        exponent += 3 * i32::try_from(power).ok()? - 9;
    } else {
        exponent += i32::from(suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?);
    }
    let scale = 10_u128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 {
        Some(value.div_ceil(scale))
    } else {
        value.checked_mul(scale)
    }
}

/// Converts thousandths to whole units, rounded up.
pub(crate) fn units(millis: u128) -> u64 {
    millis.div_ceil(1000).try_into().unwrap_or(u64::MAX)
}

/// Returns a container's limit for `cpu` or `memory` in thousandths. Zero counts as unset, as in Kubernetes.
pub(crate) fn limit(container: &Container, resource: &str) -> Option<u128> {
    millis(container.resources.as_ref()?.limits.as_ref()?.get(resource)?).filter(|limit| *limit > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_exact() {
        let parse = |text: &str| millis(&Quantity(text.to_owned()));
        for (text, expected) in [
            ("0.1", 100),
            ("250m", 250),
            ("1.5Ki", 1_536_000),
            ("12e3", 12_000_000),
            ("1n", 1),
        ] {
            assert_eq!(parse(text), Some(expected), "{text}");
        }
        assert_eq!(parse("129M").map(units), Some(129_000_000));
        assert_eq!(parse("1Ei").map(units), Some(1 << 60));
        for text in ["", "Mi", "64MB", "64mi", "-1", "1.2.3", "1e99", "1 Gi", "1K"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
