use qd_kv_model::{Cf, Direction, Range, ReadError, Region, Snapshot};

const SCAN_BATCH: usize = 256;

/// Hashes a region's data for consistency checks: FNV-1a of the pairs in order, with column families and lengths.
pub fn region_hash<S: Snapshot>(data: &S, region: &Region) -> Result<u64, ReadError> {
    let mut h = 0xcbf2_9ce4_8422_2325u64;
    let mut eat = |bytes: &[u8]| {
        for b in (bytes.len() as u64).to_le_bytes().iter().chain(bytes) {
            h = (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    for cf in Cf::ALL {
        let mut from = region.start.clone();
        loop {
            let rows = data.scan(cf, Range::new(&from, &region.end), SCAN_BATCH, Direction::Forward)?;
            let more = rows.len() == SCAN_BATCH;
            for (k, v) in rows {
                eat(&[cf as u8]);
                eat(&k);
                eat(&v);
                from = k;
            }
            if !more {
                break;
            }
            from.push(0);
        }
    }
    Ok(h)
}
