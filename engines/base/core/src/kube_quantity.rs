//! Kubernetes quantities, such as `250m`, `1.5Gi` and `1e3`. Negative ones count as invalid.

/// The powers of 1024, from the first.
const BINARY_SUFFIXES: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
/// The powers of 1000, from [`NANO_POWER`].
const DECIMAL_SUFFIXES: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const NANO_POWER: i32 = -3;

/// The factor that a suffix stands for.
enum Scale {
    PowerOf1024(i32),
    PowerOf1000(i32),
    /// An exponent, as in `12e3`.
    PowerOf10(i32),
}

/// Splits a quantity into its digits and points, and its scale.
fn split(text: &str) -> Option<(&str, Scale)> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let power = |suffixes: &[&str], first: i32| {
        let mut powers = suffixes.iter().zip(first..);
        powers.find_map(|(known, power)| (*known == suffix).then_some(power))
    };
    let scale = if let Some(power) = power(&BINARY_SUFFIXES, 1) {
        Scale::PowerOf1024(power)
    } else if let Some(power) = power(&DECIMAL_SUFFIXES, NANO_POWER) {
        Scale::PowerOf1000(power)
    } else {
        Scale::PowerOf10(suffix.strip_prefix(['e', 'E'])?.parse::<i16>().ok()?.into())
    };
    Some((text.strip_suffix(suffix)?, scale))
}

/// Parses a quantity into cores or bytes, for statistics and display.
#[must_use]
pub fn parse_quantity(text: &str) -> Option<f64> {
    let (number, scale) = split(text)?;
    let value = match scale {
        Scale::PowerOf1024(power) => number.parse::<f64>().ok()? * 1024_f64.powi(power),
        Scale::PowerOf1000(power) => number.parse::<f64>().ok()? * 1000_f64.powi(power),
        Scale::PowerOf10(_) => text.parse().ok()?,
    };
    value.is_finite().then_some(value)
}

/// Parses a quantity into thousandths, rounded up as Kubernetes does. No step uses floating point.
#[must_use]
pub fn parse_millis(text: &str) -> Option<u128> {
    let (number, scale) = split(text)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut value: u128 = format!("{whole}{fraction}").parse().ok()?;
    let mut exponent = 3 - i32::try_from(fraction.len()).ok()?;
    match scale {
        Scale::PowerOf1024(power) => value = value.checked_mul(1 << (10 * power))?,
        Scale::PowerOf1000(power) => exponent += 3 * power,
        Scale::PowerOf10(power) => exponent += power,
    }
    let factor = 10_u128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 {
        Some(value.div_ceil(factor))
    } else {
        value.checked_mul(factor)
    }
}
