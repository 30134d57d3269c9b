//! Region maintenance on the leader: garbage collection, TTL expiry and size measurement.

use qd_kv_model::{Cf, Direction, Modify, Range, RawValue, Region, RegionId, Snapshot, Space, Ts, decode_bytes};
use qd_kv_txn::TxnError;

use super::{RegionRef, Service, ServiceError, cut};
use crate::View;
use crate::placement::now_ms;

impl Service {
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
                Ok(qd_kv_txn::collect(view, range, safe_point, 1024)?)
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

    /// Deletes a region's expired raw keys and returns their count. Fails like [`Service::raw_put`].
    pub async fn expire(&self, region: RegionId) -> Result<usize, ServiceError> {
        let at = RegionRef { region, epoch: None };
        let (mut from, mut gone) = (Space::Raw.stored(b""), 0);
        loop {
            self.lead(at, &[])?;
            let begin = from.clone();
            let work = move |view: &View, region: &Region| {
                let Some((start, end)) = cut(&begin, b"", region) else {
                    return Ok((Vec::new(), None));
                };
                let rows = view
                    .scan(Cf::Raw, Range::new(&start, &end), 1024, Direction::Forward)
                    .map_err(TxnError::from)?;
                let next = (rows.len() == 1024).then(|| rows.last().map(|(k, _)| [k.as_slice(), &[0]].concat()));
                let now = now_ms() / 1000;
                let dead = rows
                    .into_iter()
                    .filter(|(_, v)| RawValue::decode(v).is_ok_and(|v| !v.is_live(now)));
                Ok((dead.map(|(k, _)| k).collect::<Vec<_>>(), next.flatten()))
            };
            let (dead, next) = self.with_view(at, Vec::new(), work).await?;
            for key in dead {
                // Check again under the latch, because the key may have been rewritten.
                gone += usize::from(self.expire_one(at, key).await?);
            }
            match next {
                Some(next) => from = next,
                None => return Ok(gone),
            }
        }
    }

    async fn expire_one(&self, at: RegionRef, key: Vec<u8>) -> Result<bool, ServiceError> {
        let this = self.clone();
        Self::finish(async move {
            let keys = vec![key.clone()];
            let _latches = this.0.latches.take(keys.clone()).await;
            let led = this.lead(at, &keys)?;
            let stored = key.clone();
            let now = now_ms() / 1000;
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
                        .scan(cf, Range::new(&from, &region.end), 256, Direction::Forward)
                        .map_err(TxnError::from)?;
                    let more = rows.len() == 256;
                    for (k, v) in &rows {
                        size += (k.len() + v.len()) as u64;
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
