//! Region maintenance on the leader: garbage collection, TTL expiry and size measurement.

use qd_kv_model::{Cf, Direction, Modify, Range, RawValue, Region, RegionId, Snapshot, Space, Ts, decode_bytes};

use super::{RegionRef, Service, ServiceError};
use crate::View;
use crate::placement::now_ms;
use crate::txn::TxnError;

/// Identifies a region's content as far as a maintenance scan is concerned: the version of its range, and one of the
/// node's write counters. The scan's findings hold until it changes.
type Stamp = (u64, u64);

/// The findings of a region's latest maintenance scans, which let the next ones be skipped.
#[derive(Debug, Default)]
pub(super) struct ScanHistory {
    /// The earliest expiry time of a raw key, in Unix seconds.
    next_expiry: Option<(Stamp, u64)>,
    /// A timestamp above every version, and whether garbage was collected up to there.
    newest_version: Option<(Stamp, Ts, bool)>,
}

impl Service {
    /// Forgets the scans of regions that are no longer on this node, and returns a region's range version.
    fn prepare_scan(&self, at: RegionRef) -> Result<u64, ServiceError> {
        let replicas = self.0.member.replicas();
        self.0.scans.lock().retain(|region, _| replicas.get(*region).is_some());
        Ok(self.lead(at, &[])?.region.epoch.version)
    }

    /// Like [`Service::collect`], but skips a region that has no new versions since a collection that covered them all.
    pub(crate) async fn collect_if_changed(&self, region: RegionId, safe_point: Ts) -> Result<(), ServiceError> {
        let stamp = (
            self.prepare_scan(RegionRef { region, epoch: None })?,
            self.0.member.write_counts().versions,
        );
        let known = self.0.scans.lock().get(&region).and_then(|scans| scans.newest_version);
        let newest = match known.filter(|(known, ..)| *known == stamp) {
            Some((.., true)) => return Ok(()),
            Some((_, newest, false)) => newest,
            None => self.0.placement.now().await?,
        };
        self.collect(region, safe_point).await?;
        self.0.scans.lock().entry(region).or_default().newest_version = Some((stamp, newest, safe_point > newest));
        Ok(())
    }

    /// Garbage-collects a region's versions up to a safe point. Returns the number of records deleted.
    /// Fails like [`Service::raw_put`].
    pub async fn collect(&self, region: RegionId, safe_point: Ts) -> Result<usize, ServiceError> {
        let at = RegionRef { region, epoch: None };
        let (mut from, mut gone) = (None::<Vec<u8>>, 0);
        loop {
            let led = self.lead(at, &[])?;
            let begin = from.take();
            let work = move |view: &View, region: &Region| {
                let start = begin.unwrap_or_else(|| region.start.clone());
                let range = Range::new(&start, &region.end);
                Ok(crate::txn::collect(view, range, safe_point, 1024)?)
            };
            let found = self.with_view(at, Vec::new(), work).await?;
            if !found.writes.is_empty() {
                gone += found.writes.len();
                self.write(region, Some(&led), found.writes).await?;
            }
            match found.next {
                Some(next) => from = Some(next),
                None => return Ok(gone),
            }
        }
    }

    /// Deletes a region's raw keys that have expired by the wall clock, and returns their count.
    /// Fails like [`Service::raw_put`].
    pub async fn expire(&self, region: RegionId) -> Result<usize, ServiceError> {
        self.expire_until(region, now_ms() / 1000).await
    }

    /// Like [`Service::expire`], but only deletes the keys that expired up to `limit`, in Unix seconds.
    pub(crate) async fn expire_until(&self, region: RegionId, limit: u64) -> Result<usize, ServiceError> {
        let at = RegionRef { region, epoch: None };
        let stamp = (self.prepare_scan(at)?, self.0.member.write_counts().expiring);
        let known = self.0.scans.lock().get(&region).and_then(|scans| scans.next_expiry);
        if known.is_some_and(|(known, expiry)| known == stamp && limit < expiry) {
            return Ok(0);
        }
        let (mut from, mut gone, mut next_expiry) = (Space::Raw.stored(b""), 0, u64::MAX);
        loop {
            self.lead(at, &[])?;
            let begin = from.clone();
            let work = move |view: &View, region: &Region| {
                let Some((start, end)) = region.clip(&begin, b"") else {
                    return Ok((Vec::new(), None));
                };
                let rows = view
                    .scan(Cf::Raw, Range::new(&start, &end), 1024, Direction::Forward)
                    .map_err(TxnError::from)?;
                let next = (rows.len() == 1024).then(|| rows.last().map(|(k, _)| [k.as_slice(), &[0]].concat()));
                let expiring = rows
                    .into_iter()
                    .filter_map(|(k, v)| Some((k, RawValue::expiry_of(&v).filter(|expiry| *expiry != 0)?)));
                Ok((expiring.collect::<Vec<_>>(), next.flatten()))
            };
            let (expiring, next) = self.with_view(at, Vec::new(), work).await?;
            for (key, expiry) in expiring {
                // Check again under the latch, because the key may have been rewritten.
                if expiry <= limit && self.expire_one(at, key, limit).await? {
                    gone += 1;
                } else {
                    next_expiry = next_expiry.min(expiry);
                }
            }
            match next {
                Some(next) => from = next,
                None => break,
            }
        }
        self.0.scans.lock().entry(region).or_default().next_expiry = Some((stamp, next_expiry));
        Ok(gone)
    }

    async fn expire_one(&self, at: RegionRef, key: Vec<u8>, limit: u64) -> Result<bool, ServiceError> {
        let this = self.clone();
        Self::finish(async move {
            let keys = vec![key.clone()];
            let _latches = this.0.latches.take(keys.clone()).await;
            let led = this.lead(at, &keys)?;
            let stored = key.clone();
            let now = limit.min(now_ms() / 1000);
            let read = move |view: &View, _: &Region| {
                let found = view.get(Cf::Raw, &stored).map_err(TxnError::from)?;
                Ok(found.is_some_and(|v| RawValue::decode(&v).is_ok_and(|v| !v.is_live(now))))
            };
            let dead = this.with_view(at, keys, read).await?;
            if dead {
                this.write(at.region, Some(&led), vec![Modify::Delete(Cf::Raw, key)])
                    .await?;
            }
            Ok(dead)
        })
        .await
    }

    /// Returns a region's size in bytes, counting up to about `most`, and a split key near the middle of the counted
    /// data.
    pub async fn measure(&self, region: RegionId, most: u64) -> Result<(u64, Option<Vec<u8>>), ServiceError> {
        let at = RegionRef { region, epoch: None };
        self.with_view(at, Vec::new(), move |view, region| {
            let mut marks: Vec<(u64, Vec<u8>)> = Vec::new();
            let mut size = 0u64;
            for (cf, space) in [
                (Cf::Write, Space::Txn),
                (Cf::Default, Space::Txn),
                (Cf::Raw, Space::Raw),
            ] {
                let mut from = region.start.clone();
                while size < most {
                    let rows = view
                        .scan_lengths(cf, Range::new(&from, &region.end), 256)
                        .map_err(TxnError::from)?;
                    let more = rows.len() == 256;
                    for (k, len) in &rows {
                        size += k.len() as u64 + len;
                        from.clone_from(k);
                    }
                    from.push(0);
                    if let Some((k, _)) = rows.last() {
                        let key = match space {
                            Space::Txn => k.get(..k.len().saturating_sub(8)).unwrap_or_default(),
                            Space::Raw => k.as_slice(),
                        };
                        marks.push((size, key.to_vec()));
                    }
                    if !more {
                        break;
                    }
                }
            }
            let fits = |k: &Vec<u8>| {
                region.contains(k)
                    && *k != region.start
                    && (decode_bytes(k).is_ok() || Space::Raw.user_key(k).is_some())
            };
            let middle = marks
                .into_iter()
                .filter(|(_, k)| fits(k))
                .min_by_key(|(at, _)| at.abs_diff(size / 2));
            Ok((size, middle.map(|(_, k)| k)))
        })
        .await
    }
}
