//! Formats distances in time.

fn duration_text(nanos: u64) -> String {
    let s = nanos as f64 / 1e9;
    if s < 1.0 {
        format!("{:.3}ms", s * 1e3)
    } else if s < 60.0 {
        format!("{s:.3}s")
    } else if s < 3600.0 {
        format!("{}m{:02}s", s as u64 / 60, s as u64 % 60)
    } else if s < 86_400.0 {
        format!("{}h{:02}m", s as u64 / 3600, s as u64 / 60 % 60)
    } else {
        format!("{}d{:02}h", s as u64 / 86_400, s as u64 / 3600 % 24)
    }
}

pub(super) fn relative(nanos: i64) -> String {
    if nanos == 0 {
        return "0".to_owned();
    }
    let sign = if nanos < 0 { '\u{2212}' } else { '+' };
    format!("{sign}{}", duration_text(nanos.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_are_short() {
        assert_eq!(relative(0), "0");
        assert_eq!(relative(1_500_000), "+1.500ms");
        assert_eq!(relative(-2_000_000_000), "\u{2212}2.000s");
        assert_eq!(relative(61_000_000_000), "+1m01s");
        assert_eq!(relative(3_660_000_000_000), "+1h01m");
        assert_eq!(relative(90_000_000_000_000), "+1d01h");
    }
}
