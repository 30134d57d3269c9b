//! The repair of a full server that loses nothing: a higher `maxmemory`, within the memory that it can get.

use qd_core::Bytes;
use qd_redis_rules::Fields;

use crate::redis::{
    Address, Client, Plan,
    connection::Request,
    error::{Error, Result},
    response::Response,
    sample::Sample,
};

const MIB: u64 = 1 << 20;
/// Half of a very small limit would be full again at once.
const MIN_INCREASE: u64 = 16 * MIB;

/// The limits on a server's memory that it does not report itself, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryBounds {
    /// The limit of its container or unit.
    pub limit: Option<u64>,
    /// The memory that its machine has available.
    pub available: Option<u64>,
}

/// Returns the new `maxmemory` in MiB, unless there is no room for a higher one.
fn raised_limit(info: &Fields, bounds: MemoryBounds) -> Option<u64> {
    let (limit, used) = (info.number("maxmemory")?, info.number("used_memory")?);
    let needed = limit.max(used);
    let wanted = needed.saturating_add(MIN_INCREASE.max(limit / 2)).div_ceil(MIB);
    // A quarter stays free for fragmentation and saves, since the OOM killer would lose all unsaved data.
    let machine = info.number("total_system_memory").filter(|bytes| *bytes > 0);
    let totals = machine.into_iter().chain(bounds.limit).map(|bytes| bytes / 4 * 3);
    let ceilings = totals.chain(bounds.available.map(|bytes| used.saturating_add(bytes / 2)));
    let raised = ceilings.map(|bytes| bytes / MIB).fold(wanted, u64::min);
    (raised > needed.div_ceil(MIB)).then_some(raised)
}

impl Client {
    /// Plans to raise a node's `maxmemory` by half, or by as much as fits. It only reads.
    pub fn plan_memory_raise(&self, node: &Address, bounds: MemoryBounds) -> Result<Plan> {
        let response = self.with(node, |connection| connection.query("INFO"))?;
        let sample = Sample::from_info(&response.text(), node);
        let info = &sample.info;
        let limit = info.number("maxmemory").filter(|bytes| *bytes > 0);
        let limit = limit.ok_or_else(|| Error::Invalid(format!("{node} has no maxmemory")))?;
        let raised = raised_limit(info, bounds).ok_or_else(|| {
            Error::Invalid(format!(
                "cannot raise maxmemory: the machine or container of {node} has too little memory; delete keys instead"
            ))
        })?;
        let description = format!(
            "raise maxmemory of {node} from {} to {}",
            Bytes(limit),
            Bytes(raised * MIB)
        );
        let request = Request::new("CONFIG SET").arg("maxmemory").arg(format!("{raised}mb"));
        Ok(Plan::for_setting(description, node, request, info.text("config_file")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_grows_by_half_within_the_memory_that_exists() {
        let raised = |mib: u64, limit: Option<u64>, available: Option<u64>| {
            let (bytes, machine) = (mib * MIB, 4096 * MIB);
            let text = format!("maxmemory={bytes} used_memory={bytes} total_system_memory={machine}");
            let bounds = MemoryBounds {
                limit: limit.map(|mib| mib * MIB),
                available: available.map(|mib| mib * MIB),
            };
            raised_limit(&Fields::from_list(&text, ' '), bounds)
        };
        assert_eq!(raised(256, None, None), Some(384));
        assert_eq!(raised(2, None, None), Some(18));
        assert_eq!(raised(256, Some(400), None), Some(300));
        assert_eq!(raised(256, None, Some(20)), Some(266));
        assert_eq!(raised(256, Some(300), None), None);
        assert_eq!(raised(3072, None, None), None);
    }
}
