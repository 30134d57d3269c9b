//! The store's gRPC, called in the way of TiKV's Go client: a cache of regions, and scans that continue at a region's end.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt;
use proptest::prelude::*;
use prost::Message;
use qd_kv_client::Client;
use qd_kv_model::{contains, encode_bytes};
use qd_kv_wire::{Call, Regional, batch, call, dial::Dialer, health, kv, meta, pd};
use tonic::transport::Channel;

use crate::{
    harness::{House, until},
    kv_cli::serve,
};

const TIMEOUT: Duration = Duration::from_secs(20);

struct RawClient {
    channel: Channel,
    regions: Vec<(meta::Region, meta::Peer)>,
}

impl RawClient {
    fn new(address: &str) -> Self {
        Self {
            channel: dialer().channel_to(address).unwrap(),
            regions: Vec::new(),
        }
    }

    /// Sends a request to the region of a key, and returns the response and that region.
    async fn send<C: Call<Reply: Regional>>(
        &mut self,
        key: &[u8],
        make: impl Fn(Option<kv::Context>) -> C,
    ) -> (C::Reply, meta::Region) {
        for _ in 0..2000 {
            let cached = self
                .regions
                .iter()
                .find(|(region, _)| contains(&region.start_key, &region.end_key, key));
            let Some((region, leader)) = cached.cloned() else {
                let found = call(
                    &self.channel,
                    pd::GetRegionRequest {
                        header: None,
                        region_key: key.to_vec(),
                    },
                    TIMEOUT,
                )
                .await
                .unwrap();
                self.regions.extend(found.region.zip(found.leader));
                tokio::time::sleep(Duration::from_millis(5)).await;
                continue;
            };
            let context = kv::Context {
                region_id: region.id,
                region_epoch: region.region_epoch,
                peer: Some(leader),
                ..Default::default()
            };
            let mut response = call(&self.channel, make(Some(context)), TIMEOUT).await.unwrap();
            if response.take_region_error().is_none() {
                return (response, region);
            }
            self.regions.clear();
        }
        panic!("no region serves {}", hex::encode(key));
    }

    async fn scan(&mut self, start: &[u8]) -> Vec<Vec<u8>> {
        let (mut start, mut keys) = (start.to_vec(), Vec::new());
        loop {
            let make = |context| kv::RawScanRequest {
                context,
                start_key: start.clone(),
                limit: 1000,
                ..Default::default()
            };
            let (response, region) = self.send(&start, make).await;
            keys.extend(response.kvs.into_iter().map(|pair| pair.key));
            if region.end_key.is_empty() {
                return keys;
            }
            start = region.end_key;
        }
    }
}

fn dialer() -> Dialer {
    Dialer::new(&Default::default()).unwrap()
}

fn split(house: &House, address: &str, key: &[u8], is_raw: bool) {
    let key = hex::encode(key);
    let mut words = vec!["kv", "split", "--hex", &key, "--pd", address];
    words.extend(is_raw.then_some("--raw"));
    until("the split", || house.run(&words).status.success().then_some(()));
}

/// Arbitrary keys, half of which are also valid encoded keys of transactions.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let bytes = || prop::collection::vec(any::<u8>(), 1..12);
    prop_oneof![bytes(), bytes().prop_map(|key| encode_bytes(&key))]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 0, failure_persistence: None, ..Default::default() })]
    #[test]
    fn raw_keys_of_any_bytes_are_found_after_splits(
        keys in prop::collection::btree_set(key(), 30),
        splits in prop::collection::vec((key(), any::<bool>()), 1..5),
    ) {
        let house = House::new();
        let (_server, address) = serve(&house, "--nodes 1 --data d");
        for (key, is_raw) in &splits {
            split(&house, &address, key, *is_raw);
        }
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let own = Client::connect(std::slice::from_ref(&address), dialer(), None).await.unwrap();
            let pairs: Vec<_> = keys.iter().map(|key| (key.clone(), key.clone())).collect();
            own.raw_put_all(&pairs).await.unwrap();
            let mut lasting = RawClient::new(&address);
            for key in keys.iter().rev() {
                let expected: Vec<_> = keys.range(key.clone()..).cloned().collect();
                assert_eq!(RawClient::new(&address).scan(key).await, expected);
                assert_eq!(lasting.scan(key).await, expected);
                assert_eq!(own.raw_scan(key, &[], 1000).await.unwrap(), pairs[pairs.len() - expected.len()..]);
                let get = |context| kv::RawGetRequest { context, key: key.clone(), ..Default::default() };
                assert_eq!(&lasting.send(key, get).await.0.value, key);
            }
        });
    }
}

#[test]
fn the_calls_of_the_go_client_are_served() {
    let house = House::new();
    let (_server, address) = serve(&house, "--nodes 1 --data d");
    split(&house, &address, b"m", true);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = RawClient::new(&address);
        let put = |context| kv::RawPutRequest {
            context,
            key: b"1234".into(),
            value: b"56789".into(),
            ..Default::default()
        };
        let (_, region) = client.send(b"1234", put).await;
        let checksum = |context| kv::RawChecksumRequest {
            context,
            ranges: vec![Default::default()],
        };
        let (sum, _) = client.send(b"", checksum).await;
        // The published check value of CRC-64/XZ.
        assert_eq!(
            (sum.checksum, sum.total_kvs, sum.total_bytes),
            (0x995d_c9bb_df19_39fa, 1, 9)
        );

        let channel = &client.channel;
        let previous = async |key: &[u8]| {
            call(
                channel,
                pd::GetPrevRegionRequest {
                    header: None,
                    region_key: key.into(),
                },
                TIMEOUT,
            )
            .await
            .unwrap()
        };
        assert_eq!(
            (previous(b"m").await.region, previous(b"a").await.region),
            (Some(region.clone()), None)
        );
        assert!(
            call(channel, pd::GetGcStateRequest::default(), TIMEOUT)
                .await
                .unwrap()
                .gc_state
                .is_some()
        );
        assert_eq!(
            call(channel, health::CheckRequest {}, TIMEOUT).await.unwrap().status,
            health::SERVING
        );

        let field = |number, message: Vec<u8>| {
            let mut encoded = Vec::new();
            prost::encoding::bytes::encode(number, &message, &mut encoded);
            encoded
        };
        let context = Some(kv::Context {
            region_id: region.id,
            ..Default::default()
        });
        let get = kv::RawGetRequest {
            context,
            key: b"1234".into(),
            ..Default::default()
        };
        let requests = vec![field(13, get.encode_to_vec()).into(), field(22, Vec::new()).into()];
        let batches = futures::stream::iter([batch::BatchCommandsRequest {
            requests,
            request_ids: vec![7, 8],
        }]);
        let responses: Vec<_> = qd_kv_wire::stream(channel, batches)
            .await
            .unwrap()
            .map(Result::unwrap)
            .collect()
            .await;
        let by_id: BTreeMap<_, _> = responses
            .into_iter()
            .flat_map(|r| r.request_ids.into_iter().zip(r.responses))
            .collect();
        let value = kv::RawGetResponse {
            value: b"56789".into(),
            ..Default::default()
        };
        assert_eq!(
            by_id,
            [(7, field(13, value.encode_to_vec()).into()), (8, Default::default())].into()
        );
    });
}
