//! TiKV's calls for raw keys.

use qd_kv::{Fail, Service};
use qd_kv_model::{RawValue, Space, decode_bytes};
use qd_kv_node::Refusal;
use qd_kv_wire::kv;
use tonic::Status;

use super::{Answer, Asked, bounds};
use crate::Front;

fn now() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |d| d.as_secs())
}

fn raw_pair((key, v): (Vec<u8>, RawValue)) -> kv::KvPair {
    kv::KvPair {
        error: None,
        key,
        value: v.value,
    }
}

fn raw_cf(cf: &str) -> Answer<()> {
    if cf.is_empty() || cf == "default" {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "raw keys have no column family {cf:?}; leave it out"
    )))
}

fn only(all: Vec<(Vec<u8>, RawValue)>, keys: bool) -> Vec<kv::KvPair> {
    let mut out: Vec<kv::KvPair> = all.into_iter().map(raw_pair).collect();
    if keys {
        for p in &mut out {
            p.value.clear();
        }
    }
    out
}

impl Front {
    /// Where a raw key is, if the client was sent astray: one that looks like an encoded key was looked up as one.
    fn astray(&self, context: Asked, keys: &[&[u8]]) -> Asked {
        let key = keys.iter().find(|k| decode_bytes(k).is_ok());
        match key.and_then(|k| self.cluster().route(&Space::Raw.stored(k))) {
            Some(route) => Some(kv::Context {
                region_id: route.region.id,
                region_epoch: None,
                peer: route.leader.map(|p| crate::convert::peer(&p)),
                ..context.unwrap_or_default()
            }),
            None => context,
        }
    }

    pub(super) async fn raw_get(self, r: kv::RawGetRequest) -> Answer<kv::RawGetResponse> {
        raw_cf(&r.cf)?;
        let context = self.astray(r.context, &[&r.key]);
        let work = |s: Service, at| async move { s.raw_get(at, vec![r.key]).await };
        let answer = |mut all: Vec<(Vec<u8>, RawValue)>| {
            let value = all.pop().map(|(_, v)| v.value);
            kv::RawGetResponse {
                not_found: value.is_none(),
                value: value.unwrap_or_default(),
                ..kv::RawGetResponse::default()
            }
        };
        self.read(&context, None, work, answer).await
    }

    pub(super) async fn raw_ttl(self, r: kv::RawGetKeyTtlRequest) -> Answer<kv::RawGetKeyTtlResponse> {
        raw_cf(&r.cf)?;
        let context = self.astray(r.context, &[&r.key]);
        let work = |s: Service, at| async move { s.raw_get(at, vec![r.key]).await };
        let answer = |mut all: Vec<(Vec<u8>, RawValue)>| {
            let expires = all.pop().map(|(_, v)| v.expires);
            kv::RawGetKeyTtlResponse {
                not_found: expires.is_none(),
                ttl: match expires {
                    None | Some(0) => 0,
                    Some(at) => at.saturating_sub(now()).max(1),
                },
                ..kv::RawGetKeyTtlResponse::default()
            }
        };
        self.read(&context, None, work, answer).await
    }

    pub(super) async fn raw_batch_get(self, r: kv::RawBatchGetRequest) -> Answer<kv::RawBatchGetResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_get(at, r.keys).await };
        let answer = |all: Vec<(Vec<u8>, RawValue)>| kv::RawBatchGetResponse {
            pairs: all.into_iter().map(raw_pair).collect(),
            region_error: None,
        };
        self.read(&r.context, None, work, answer).await
    }

    pub(super) async fn raw_put(self, r: kv::RawPutRequest) -> Answer<kv::RawPutResponse> {
        raw_cf(&r.cf)?;
        let context = self.astray(r.context, &[&r.key]);
        let pair = (r.key, r.value, r.ttl);
        let work = |s: Service, at| async move { s.raw_put(at, vec![pair], r.for_cas).await };
        self.work(&context, Space::Raw, work, |()| kv::RawPutResponse::default())
            .await
    }

    pub(super) async fn raw_batch_put(self, r: kv::RawBatchPutRequest) -> Answer<kv::RawBatchPutResponse> {
        raw_cf(&r.cf)?;
        if r.ttls.len() > 1 && r.ttls.len() != r.pairs.len() {
            return Err(Status::invalid_argument("there must be one ttl, or one for each pair"));
        }
        let ttl = |i: usize| r.ttls.get(i).or(r.ttls.first()).copied().unwrap_or(r.ttl);
        let pairs = r.pairs.into_iter().enumerate();
        let pairs: Vec<_> = pairs.map(|(i, p)| (p.key, p.value, ttl(i))).collect();
        let work = |s: Service, at| async move { s.raw_put(at, pairs, r.for_cas).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawBatchPutResponse::default())
            .await
    }

    pub(super) async fn raw_delete(self, r: kv::RawDeleteRequest) -> Answer<kv::RawDeleteResponse> {
        raw_cf(&r.cf)?;
        let context = self.astray(r.context, &[&r.key]);
        let work = |s: Service, at| async move { s.raw_delete(at, vec![r.key], r.for_cas).await };
        self.work(&context, Space::Raw, work, |()| kv::RawDeleteResponse::default())
            .await
    }

    pub(super) async fn raw_batch_delete(self, r: kv::RawBatchDeleteRequest) -> Answer<kv::RawBatchDeleteResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_delete(at, r.keys, r.for_cas).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawBatchDeleteResponse::default())
            .await
    }

    pub(super) async fn raw_scan(self, r: kv::RawScanRequest) -> Answer<kv::RawScanResponse> {
        raw_cf(&r.cf)?;
        let (start, end, direction) = bounds(r.start_key, r.end_key, r.reverse);
        let (limit, key_only) = (r.limit as usize, r.key_only);
        let work = |s: Service, at| async move { s.raw_scan(at, &start, &end, limit, direction).await };
        let answer = |all: Vec<(Vec<u8>, RawValue)>| kv::RawScanResponse {
            kvs: only(all, key_only),
            region_error: None,
        };
        self.read(&r.context, None, work, answer).await
    }

    pub(super) async fn raw_batch_scan(self, r: kv::RawBatchScanRequest) -> Answer<kv::RawBatchScanResponse> {
        raw_cf(&r.cf)?;
        let (limit, key_only, reverse) = (r.each_limit as usize, r.key_only, r.reverse);
        let work = |s: Service, at| async move {
            let mut out = Vec::new();
            for range in r.ranges {
                let (start, end, direction) = bounds(range.start_key, range.end_key, reverse);
                out.extend(s.raw_scan(at, &start, &end, limit, direction).await?);
            }
            Ok(out)
        };
        let answer = |all: Vec<(Vec<u8>, RawValue)>| kv::RawBatchScanResponse {
            kvs: only(all, key_only),
            region_error: None,
        };
        self.read(&r.context, None, work, answer).await
    }

    pub(super) async fn raw_delete_range(self, r: kv::RawDeleteRangeRequest) -> Answer<kv::RawDeleteRangeResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_delete_range(at, &r.start_key, &r.end_key).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawDeleteRangeResponse::default())
            .await
    }

    pub(super) async fn raw_cas(self, r: kv::RawCasRequest) -> Answer<kv::RawCasResponse> {
        raw_cf(&r.cf)?;
        let context = self.astray(r.context, &[&r.key]);
        let expected = (!r.previous_not_exist).then_some(r.previous_value);
        let value = Some((r.value, r.ttl));
        let work = |s: Service, at| async move {
            match s.raw_swap(at, r.key, value, expected).await {
                // To come again would not be the same: what it did may be what it finds.
                Err(Fail::Refused(Refusal::Timeout(_))) => Ok(None),
                other => other.map(Some),
            }
        };
        let answer = |done: Option<qd_kv::Swapped>| match done {
            Some(s) => kv::RawCasResponse {
                succeed: s.done,
                previous_not_exist: s.before.is_none(),
                previous_value: s.before.unwrap_or_default(),
                ..kv::RawCasResponse::default()
            },
            None => kv::RawCasResponse {
                error: "it is not known whether the value was swapped; read it".to_owned(),
                ..kv::RawCasResponse::default()
            },
        };
        self.work(&context, Space::Raw, work, answer).await
    }
}
