//! Raw keys, with TTLs and compare-and-swap.

use qd_kv_model::{Cf, Direction, Modify, Range, RawValue, Region, Snapshot, Space};

use super::uncancellable::Uncancellable;
use super::{Access, RegionRef, Service, ServiceError};
use crate::View;
use crate::placement::now_ms;
use crate::txn::TxnError;

/// A raw key, its value, and its TTL in seconds (0 for none).
pub type RawPair = (Vec<u8>, Vec<u8>, u64);

/// The result of a compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwapResult {
    /// Whether the new value was written.
    pub done: bool,
    /// The previous value.
    pub before: Option<Vec<u8>>,
}

impl Service {
    /// Waits until all acknowledged writes are applied.
    async fn read_index(&self, at: RegionRef, keys: &[Vec<u8>]) -> Result<(), ServiceError> {
        if self.1 == Access::Leader {
            self.lead(at, keys)?;
            self.0.member.confirm(at.region).await?;
        }
        Ok(())
    }

    /// Reads raw keys. Returns those that exist, with their values and expiry times.
    /// Fails on a region error, or if the data cannot be read.
    pub async fn raw_get(&self, at: RegionRef, keys: Vec<Vec<u8>>) -> Result<Vec<(Vec<u8>, RawValue)>, ServiceError> {
        let stored: Vec<Vec<u8>> = keys.iter().map(|k| Space::Raw.stored(k)).collect();
        self.read_index(at, &stored).await?;
        self.with_view(at, stored, move |view, _| {
            let now = now_ms() / 1000;
            let mut out = Vec::new();
            for key in keys {
                if let Some(v) = raw_value(view, &Space::Raw.stored(&key), now)? {
                    out.push((key, v));
                }
            }
            Ok(out)
        })
        .await
    }

    /// Scans the region's part of a raw range. Fails like [`Service::raw_get`].
    pub async fn raw_scan(
        &self,
        at: RegionRef,
        start: &[u8],
        end: &[u8],
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(Vec<u8>, RawValue)>, ServiceError> {
        self.read_index(at, &[]).await?;
        let (start, end) = (Space::Raw.stored(start), Space::Raw.stored_end(end));
        self.with_view(at, Vec::new(), move |view, region| {
            let Some((mut start, mut end)) = region.clip(&start, &end) else {
                return Ok(Vec::new());
            };
            let now = now_ms() / 1000;
            let mut out = Vec::new();
            while out.len() < limit {
                let step = (limit - out.len()).min(512);
                let rows = view
                    .scan(Cf::Raw, Range::new(&start, &end), step, direction)
                    .map_err(TxnError::from)?;
                let more = rows.len() == step;
                if let Some((k, _)) = rows.last() {
                    match direction {
                        Direction::Forward => {
                            start.clone_from(k);
                            start.push(0);
                        }
                        Direction::Backward => end.clone_from(k),
                    }
                }
                for (k, v) in rows {
                    let v = RawValue::decode(&v).map_err(TxnError::from)?;
                    if let Some(k) = Space::Raw.user_key(&k).filter(|_| v.is_live(now)) {
                        out.push((k, v));
                    }
                }
                if !more {
                    break;
                }
            }
            Ok(out)
        })
        .await
    }

    /// Writes raw keys atomically. Set `exclusive` if other clients use compare-and-swap on them.
    /// Fails like [`Service::raw_get`]. After [`Refusal::Timeout`] the outcome is unknown.
    pub async fn raw_put(&self, at: RegionRef, pairs: Vec<RawPair>, exclusive: bool) -> Result<(), ServiceError> {
        let now = now_ms() / 1000;
        let put = |(k, v, ttl): RawPair| {
            let expires = if ttl == 0 { 0 } else { now.saturating_add(ttl) };
            Modify::Put(Cf::Raw, Space::Raw.stored(&k), RawValue::encode(expires, &v))
        };
        self.raw_write(at, pairs.into_iter().map(put).collect(), exclusive)
            .await
    }

    /// Deletes raw keys atomically. Fails like [`Service::raw_put`].
    pub async fn raw_delete(&self, at: RegionRef, keys: Vec<Vec<u8>>, exclusive: bool) -> Result<(), ServiceError> {
        let delete = |k: Vec<u8>| Modify::Delete(Cf::Raw, Space::Raw.stored(&k));
        self.raw_write(at, keys.into_iter().map(delete).collect(), exclusive)
            .await
    }

    async fn raw_write(&self, at: RegionRef, writes: Vec<Modify>, exclusive: bool) -> Result<(), ServiceError> {
        let keys: Vec<Vec<u8>> = writes.iter().map(|m| m.key().to_vec()).collect();
        if !exclusive {
            self.lead(at, &keys)?;
            // Boxed, so that the futures of all callers stay small.
            return Box::pin(self.write(at.region, None, writes)).await;
        }
        let this = self.clone();
        Uncancellable::new(async move {
            let _latches = this.0.latches.take(keys.clone()).await;
            this.lead(at, &keys)?;
            this.write(at.region, None, writes).await
        })
        .await
    }

    /// Deletes the region's part of a raw range. Fails like [`Service::raw_put`].
    pub async fn raw_delete_range(&self, at: RegionRef, start: &[u8], end: &[u8]) -> Result<(), ServiceError> {
        let (start, end) = (Space::Raw.stored(start), Space::Raw.stored_end(end));
        self.write_range(at, vec![Modify::DeleteRange(Cf::Raw, start, end)])
            .await
    }

    /// Writes or deletes a raw key if it has the expected value (`None` for no value). `value` includes a TTL, as in
    /// [`RawPair`]. Fails like [`Service::raw_put`].
    pub async fn raw_swap(
        &self,
        at: RegionRef,
        key: Vec<u8>,
        value: Option<(Vec<u8>, u64)>,
        expected: Option<Vec<u8>>,
    ) -> Result<SwapResult, ServiceError> {
        let this = self.clone();
        Self::finish(async move {
            let stored = Space::Raw.stored(&key);
            let keys = vec![stored.clone()];
            let _latches = this.0.latches.take(keys.clone()).await;
            let led = this.lead(at, &keys)?;
            let now = now_ms() / 1000;
            let look = stored.clone();
            let read = move |view: &View, _: &Region| Ok(raw_value(view, &look, now)?.map(|v| v.value));
            let before = this.with_view(at, keys, read).await?;
            if before != expected {
                // There is no write to confirm leadership, so confirm it explicitly.
                this.confirm_leader(at.region, led.term).await?;
                return Ok(SwapResult { done: false, before });
            }
            let write = match value {
                Some((value, ttl)) => {
                    let expires = if ttl == 0 { 0 } else { now.saturating_add(ttl) };
                    Modify::Put(Cf::Raw, stored, RawValue::encode(expires, &value))
                }
                None => Modify::Delete(Cf::Raw, stored),
            };
            this.write(at.region, Some(&led), vec![write]).await?;
            Ok(SwapResult { done: true, before })
        })
        .await
    }
}

fn raw_value(view: &View, stored: &[u8], now: u64) -> Result<Option<RawValue>, ServiceError> {
    let Some(bytes) = view.get(Cf::Raw, stored).map_err(TxnError::from)? else {
        return Ok(None);
    };
    Ok(Some(RawValue::decode(&bytes).map_err(TxnError::from)?).filter(|v| v.is_live(now)))
}
