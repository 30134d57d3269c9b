//! TiKV's raw key-value methods.

use qd_kv::multi_raft::Refusal;
use qd_kv::{Service, ServiceError};
use qd_kv_model::{Direction, RawValue, Space};
use qd_kv_wire::{PageSize, kv};
use tonic::Status;

use super::{RpcResult, bounds};
use crate::Frontend;

/// The checksum that TiKV calls `Crc64_Xor`.
static CRC64: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_XZ);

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

fn raw_cf(cf: &str) -> RpcResult<()> {
    if cf.is_empty() || cf == "default" {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "unsupported column family {cf:?} for raw keys; omit it"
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

impl Frontend {
    pub(super) async fn raw_get(self, r: kv::RawGetRequest) -> RpcResult<kv::RawGetResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_get(at, vec![r.key]).await };
        let answer = |mut all: Vec<(Vec<u8>, RawValue)>| {
            let value = all.pop().map(|(_, v)| v.value);
            kv::RawGetResponse {
                not_found: value.is_none(),
                value: value.unwrap_or_default(),
                ..kv::RawGetResponse::default()
            }
        };
        self.read(&r.context, None, work, answer).await
    }

    pub(super) async fn raw_ttl(self, r: kv::RawGetKeyTtlRequest) -> RpcResult<kv::RawGetKeyTtlResponse> {
        raw_cf(&r.cf)?;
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
        self.read(&r.context, None, work, answer).await
    }

    pub(super) async fn raw_batch_get(self, r: kv::RawBatchGetRequest) -> RpcResult<kv::RawBatchGetResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_get(at, r.keys).await };
        let answer = |all: Vec<(Vec<u8>, RawValue)>| kv::RawBatchGetResponse {
            pairs: all.into_iter().map(raw_pair).collect(),
            region_error: None,
        };
        self.read(&r.context, None, work, answer).await
    }

    pub(super) async fn raw_put(self, r: kv::RawPutRequest) -> RpcResult<kv::RawPutResponse> {
        raw_cf(&r.cf)?;
        let pair = (r.key, r.value, r.ttl);
        let work = |s: Service, at| async move { s.raw_put(at, vec![pair], r.for_cas).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawPutResponse::default())
            .await
    }

    pub(super) async fn raw_batch_put(self, r: kv::RawBatchPutRequest) -> RpcResult<kv::RawBatchPutResponse> {
        raw_cf(&r.cf)?;
        if r.ttls.len() > 1 && r.ttls.len() != r.pairs.len() {
            return Err(Status::invalid_argument("expected one TTL, or one for each pair"));
        }
        let ttl = |i: usize| r.ttls.get(i).or(r.ttls.first()).copied().unwrap_or(r.ttl);
        let pairs = r.pairs.into_iter().enumerate();
        let pairs: Vec<_> = pairs.map(|(i, p)| (p.key, p.value, ttl(i))).collect();
        let work = |s: Service, at| async move { s.raw_put(at, pairs, r.for_cas).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawBatchPutResponse::default())
            .await
    }

    pub(super) async fn raw_delete(self, r: kv::RawDeleteRequest) -> RpcResult<kv::RawDeleteResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_delete(at, vec![r.key], r.for_cas).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawDeleteResponse::default())
            .await
    }

    pub(super) async fn raw_batch_delete(self, r: kv::RawBatchDeleteRequest) -> RpcResult<kv::RawBatchDeleteResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_delete(at, r.keys, r.for_cas).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawBatchDeleteResponse::default())
            .await
    }

    pub(super) async fn raw_scan(self, r: kv::RawScanRequest) -> RpcResult<kv::RawScanResponse> {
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

    pub(super) async fn raw_batch_scan(self, r: kv::RawBatchScanRequest) -> RpcResult<kv::RawBatchScanResponse> {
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

    pub(super) async fn raw_checksum(self, r: kv::RawChecksumRequest) -> RpcResult<kv::RawChecksumResponse> {
        let work = |s: Service, at| async move {
            let (mut sum, mut page) = (kv::RawChecksumResponse::default(), PageSize::default());
            for kv::KeyRange { mut start_key, end_key } in r.ranges {
                loop {
                    let pairs = s
                        .raw_scan(at, &start_key, &end_key, page.limit(usize::MAX), Direction::Forward)
                        .await?;
                    let Some((last, _)) = pairs.last() else { break };
                    start_key = qd_kv_view::after(last);
                    page.observe(pairs.iter().map(|(_, v)| v.value.len()));
                    for (key, v) in pairs {
                        let pair = [key, v.value].concat();
                        sum.checksum ^= CRC64.checksum(&pair);
                        sum.total_kvs += 1;
                        sum.total_bytes += pair.len() as u64;
                    }
                }
            }
            Ok(sum)
        };
        self.read(&r.context, None, work, |sum| sum).await
    }

    pub(super) async fn raw_delete_range(self, r: kv::RawDeleteRangeRequest) -> RpcResult<kv::RawDeleteRangeResponse> {
        raw_cf(&r.cf)?;
        let work = |s: Service, at| async move { s.raw_delete_range(at, &r.start_key, &r.end_key).await };
        self.work(&r.context, Space::Raw, work, |()| kv::RawDeleteRangeResponse::default())
            .await
    }

    pub(super) async fn raw_cas(self, r: kv::RawCasRequest) -> RpcResult<kv::RawCasResponse> {
        raw_cf(&r.cf)?;
        let expected = (!r.previous_not_exist).then_some(r.previous_value);
        let value = Some((r.value, r.ttl));
        let work = |s: Service, at| async move {
            match s.raw_swap(at, r.key, value, expected).await {
                // A retry is not safe, because it could find its own write.
                Err(ServiceError::Refused(Refusal::Timeout(_))) => Ok(None),
                other => other.map(Some),
            }
        };
        let answer = |done: Option<qd_kv::SwapResult>| match done {
            Some(s) => kv::RawCasResponse {
                succeed: s.done,
                previous_not_exist: s.before.is_none(),
                previous_value: s.before.unwrap_or_default(),
                ..kv::RawCasResponse::default()
            },
            None => kv::RawCasResponse {
                error: "the outcome of the compare-and-swap is unknown; read the key to check".to_owned(),
                ..kv::RawCasResponse::default()
            },
        };
        self.work(&r.context, Space::Raw, work, answer).await
    }
}
