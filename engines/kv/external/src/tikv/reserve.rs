//! The disk space that TiKV keeps for compaction and recovery.
//!
//! With no more than that free, a store is "almost full" and refuses ordinary writes. At half of it, it also refuses
//! those that free space.

use qd_core::Bytes;
use qd_kv_wire::{
    dial::{Address, Dialer},
    metrics,
};

/// The default of `storage.reserve-space`.
const DEFAULT_SETTING: u64 = 5 << 30;
/// The reserve is at least one part in this many of the disk.
const PARTS: u64 = 20;
/// Earlier releases write until the disk is full.
const FIRST_VERSION: (u64, u64) = (5, 2);

/// Reads `storage.reserve-space` from a store's status address.
pub(crate) async fn read_setting(dialer: &Dialer, address: &Address) -> Option<u64> {
    parse_setting(&metrics::read_page(dialer, address, "/config").await?.1)
}

fn parse_setting(config: &str) -> Option<u64> {
    let config: serde_json::Value = serde_json::from_str(config).ok()?;
    let size: Bytes = config["storage"]["reserve-space"].as_str()?.parse().ok()?;
    Some(size.0)
}

/// Returns a store's reserve in bytes, unless it keeps none. An unknown setting is assumed to be the default.
pub(crate) fn reserve(version: &str, capacity: u64, setting: Option<u64>) -> Option<u64> {
    let mut numbers = version
        .trim_start_matches('v')
        .split('.')
        .map(|part| part.parse::<u64>().ok());
    let release = numbers.next().flatten().zip(numbers.next().flatten());
    let setting = setting.unwrap_or(DEFAULT_SETTING);
    let is_enforced = setting > 0 && release.is_none_or(|release| release >= FIRST_VERSION);
    is_enforced.then(|| setting.max(capacity / PARTS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_a_twentieth_of_the_disk_and_at_least_the_setting() {
        let setting = |size| parse_setting(&format!(r#"{{"storage":{{"reserve-space":"{size}"}}}}"#));
        assert_eq!(reserve("8.5.0", 500 << 30, None), Some(25 << 30));
        assert_eq!(reserve("8.5.0", 20 << 30, setting("invalid")), Some(5 << 30));
        assert_eq!(reserve("v7.1.2", 500 << 30, setting("40GiB")), Some(40 << 30));
        assert_eq!(reserve("8.5.0", 500 << 30, setting("0KiB")), None);
        assert_eq!(reserve("4.0.16", 500 << 30, None), None);
    }
}
