//! Maintenance scans are skipped only while a region has nothing new for them.

use qd_kv::multi_raft::Outcome;
use qd_kv::{ROOT, Service};
use qd_kv_model::{Cf, Modify, RawValue, Space};

use crate::{start, until};

async fn put(service: &Service, key: &[u8], expires: u64) {
    let write = Modify::Put(Cf::Raw, Space::Raw.stored(key), RawValue::encode(expires, b"v"));
    assert_eq!(
        service.member().propose(ROOT, None, vec![write]).await,
        Ok(Outcome::Written)
    );
}

#[tokio::test]
async fn expiry_scans_again_only_after_a_write_with_a_ttl() {
    let tmp = tempfile::tempdir().unwrap();
    let cluster = start(tmp.path(), 1).unwrap();
    let service = until("a leader", async || cluster.leader(ROOT)).await;
    until("a scan", async || service.expire(ROOT).await.ok()).await;
    let reads = service.traffic(ROOT).reads;
    put(&service, b"permanent", 0).await;
    assert_eq!(service.expire(ROOT).await, Ok(0));
    assert_eq!(service.traffic(ROOT).reads, reads);
    put(&service, b"expired", 1).await;
    put(&service, b"later", u64::MAX - 1).await;
    assert_eq!(service.expire(ROOT).await, Ok(1));
    assert_eq!(service.expire(ROOT).await, Ok(0));
}
