//! The PD gRPC service.

use std::time::Duration;

use qd_kv::{Placement, ROOT, Route};
use qd_kv_model::{NodeId, Space, Ts};
use qd_kv_wire::{Messages, Routes, meta, pd};
use tonic::{Status, Streaming};

use crate::convert::{peer, peer_in, region, stored_region};
use crate::{AdminCommand, Frontend, Scope};

type RpcResult<T> = Result<T, Status>;

/// How long to wait for a timestamp leader before returning an error.
const LEADER_TIMEOUT: Duration = Duration::from_secs(8);
/// The replica count reported to clients.
const REPLICAS: u32 = 3;

/// Returns the kind of client that probably looks up a key, and the stored key. See `tikv::redirect` for a wrong guess.
fn locate(key: Vec<u8>) -> (Space, Vec<u8>) {
    match Space::from_route(&key) {
        Space::Txn => (Space::Txn, key),
        Space::Raw => (Space::Raw, Space::Raw.stored(&key)),
    }
}

impl Frontend {
    fn header(&self) -> Option<pd::ResponseHeader> {
        Some(pd::ResponseHeader {
            cluster_id: self.cluster().settings().cluster,
            error: None,
        })
    }

    /// Refuses a request that is meant for another cluster, as PD does.
    fn admit(&self, header: Option<pd::RequestHeader>) -> RpcResult<()> {
        let own = self.cluster().settings().cluster;
        match header.map(|h| h.cluster_id) {
            Some(id) if id != 0 && id != own => Err(Status::failed_precondition(format!(
                "mismatch cluster id, need {own} but got {id}"
            ))),
            _ => Ok(()),
        }
    }

    fn missing(&self, message: &str) -> Option<pd::ResponseHeader> {
        Some(pd::ResponseHeader {
            cluster_id: self.cluster().settings().cluster,
            error: Some(pd::Error {
                kind: 6,
                message: self.explained(message),
            }),
        })
    }

    fn member(&self, node: NodeId, address: &str) -> pd::Member {
        let scheme = if self.0.tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{address}");
        pd::Member {
            name: format!("node-{node}"),
            member_id: node,
            peer_urls: vec![url.clone()],
            client_urls: vec![url],
        }
    }

    /// Returns one PD member per process, this one first.
    fn all_members(&self) -> Vec<pd::Member> {
        let me = self.cluster().settings().members.first().copied().unwrap_or(1);
        let others = self.0.others.as_ref().map(|o| o.addresses()).unwrap_or_default();
        std::iter::once(self.member(me, &self.0.address))
            .chain(others.iter().map(|(n, a)| self.member(*n, a)))
            .collect()
    }

    async fn members(self, _: pd::GetMembersRequest) -> RpcResult<pd::GetMembersResponse> {
        let members = self.all_members();
        // Any member can serve requests, but the leader need not forward them.
        let root = self.cluster().routes().into_iter().find(|r| r.region.id == ROOT);
        let node = root.and_then(|r| r.leader).map(|l| l.node);
        let leader = members
            .iter()
            .find(|m| Some(m.member_id) == node)
            .or(members.first())
            .cloned();
        Ok(pd::GetMembersResponse {
            header: self.header(),
            leader: leader.clone(),
            etcd_leader: leader,
            members,
        })
    }

    /// Retries until there is a leader, because clients abort their transaction on an error.
    async fn retry_until_leader<T, W>(&self, mut ask: impl FnMut() -> W) -> RpcResult<T>
    where
        W: Future<Output = Result<T, qd_kv::multi_raft::Refusal>>,
    {
        let begun = tokio::time::Instant::now();
        loop {
            match ask().await {
                Ok(t) => return Ok(t),
                Err(e @ qd_kv::multi_raft::Refusal::Bad(_)) => return Err(Status::invalid_argument(e.to_string())),
                Err(e) if begun.elapsed() > LEADER_TIMEOUT => return Err(Status::unavailable(self.explained(e))),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    /// Returns the placement service for a request. One from another node is not forwarded again.
    fn placement(&self, header: Option<pd::RequestHeader>) -> Placement {
        let placement = self.cluster().placement();
        if header.is_some_and(|h| h.sender_id != 0) {
            placement.here()
        } else {
            placement.clone()
        }
    }

    async fn more_timestamps(self, r: pd::GetTimestampsRequest) -> RpcResult<pd::GetTimestampsResponse> {
        self.admit(r.header)?;
        match self.placement(r.header).timestamps(r.count).await {
            Ok(ts) => Ok(pd::GetTimestampsResponse { last: ts.0 }),
            Err(e) => Err(Status::unavailable(e.to_string())),
        }
    }

    async fn timestamps(&self, r: pd::TsoRequest) -> RpcResult<pd::TsoResponse> {
        self.admit(r.header)?;
        let ts = self
            .retry_until_leader(|| self.cluster().placement().timestamps(u64::from(r.count)))
            .await?;
        Ok(pd::TsoResponse {
            header: self.header(),
            count: r.count,
            timestamp: Some(pd::Timestamp {
                physical: ts.physical_ms() as i64,
                logical: ts.logical() as i64,
            }),
        })
    }

    fn tso(self, requests: Streaming<pd::TsoRequest>) -> Messages<pd::TsoResponse> {
        Box::pin(futures::stream::unfold(
            (requests, self, false),
            |(mut requests, front, has_replied)| async move {
                // Clients keep this stream open indefinitely, so a drain ends it. They then open another.
                let r = tokio::select! {
                    biased;
                    () = front.0.http.stopped(), if has_replied => return None,
                    () = front.0.http.grace_expired() => return None,
                    request = requests.message() => request.ok().flatten()?,
                };
                let reply = front.timestamps(r).await;
                Some((reply, (requests, front, true)))
            },
        ))
    }

    fn found(&self, route: Option<Route>, space: Space) -> pd::GetRegionResponse {
        match route {
            Some(r) => pd::GetRegionResponse {
                header: match r.leader {
                    None if self.cluster().failure().is_some() => self.missing("the region has no leader"),
                    _ => self.header(),
                },
                region: Some(region(&r.region, space)),
                leader: r.leader.map(|p| peer_in(&p, &r.region, space)),
            },
            None => pd::GetRegionResponse {
                header: self.missing("no region found for the key"),
                region: None,
                leader: None,
            },
        }
    }

    async fn region(self, r: pd::GetRegionRequest) -> RpcResult<pd::GetRegionResponse> {
        self.admit(r.header)?;
        let (space, stored) = locate(r.region_key);
        Ok(self.found(self.cluster().route(&stored), space))
    }

    async fn previous_region(self, r: pd::GetPrevRegionRequest) -> RpcResult<pd::GetRegionResponse> {
        self.admit(r.header)?;
        let (space, stored) = locate(r.region_key);
        let routes = self.cluster().routes();
        let start = routes
            .iter()
            .find(|x| x.region.contains(&stored))
            .map(|x| x.region.start.clone());
        let is_previous = |x: &Route| Some(&x.region.end) == start.as_ref().filter(|start| !start.is_empty());
        Ok(
            match routes
                .into_iter()
                .find(is_previous)
                .filter(|x| space.range(&x.region).is_some())
            {
                None => pd::GetRegionResponse {
                    header: self.header(),
                    region: None,
                    leader: None,
                },
                previous => self.found(previous, space),
            },
        )
    }

    async fn gc_state(self, r: pd::GetGcStateRequest) -> RpcResult<pd::GetGcStateResponse> {
        self.admit(r.header)?;
        let ts = self
            .retry_until_leader(|| self.cluster().placement().safe_point())
            .await?;
        let gc_state = Some(pd::GcState {
            txn_safe_point: ts.0,
            gc_safe_point: ts.0,
        });
        Ok(pd::GetGcStateResponse {
            header: self.header(),
            gc_state,
        })
    }

    async fn region_by_id(self, r: pd::GetRegionByIdRequest) -> RpcResult<pd::GetRegionResponse> {
        self.admit(r.header)?;
        let route = self.cluster().routes().into_iter().find(|x| x.region.id == r.region_id);
        let raw = route.as_ref().is_some_and(|r| Space::Txn.range(&r.region).is_none());
        Ok(self.found(route, if raw { Space::Raw } else { Space::Txn }))
    }

    /// Lists regions with their stored keys. A scan from an encoded key is by a transactional client, and gets its view.
    async fn scan_regions(self, r: pd::ScanRegionsRequest) -> RpcResult<pd::ScanRegionsResponse> {
        self.admit(r.header)?;
        let limit = usize::try_from(r.limit).ok().filter(|n| *n > 0).unwrap_or(usize::MAX);
        let range = qd_kv_model::Range::new(&r.start_key, &r.end_key);
        let all = self.cluster().routes().into_iter();
        let is_txn = Space::from_route(&r.start_key) == Space::Txn;
        let all = all.filter(|x| x.region.overlaps(range) && (!is_txn || Space::Txn.range(&x.region).is_some()));
        let all: Vec<Route> = all.take(limit).collect();
        let shown = |x: &Route| {
            if is_txn {
                region(&x.region, Space::Txn)
            } else {
                stored_region(&x.region)
            }
        };
        let leader = |r: &Route| r.leader.map(|p| peer(&p)).unwrap_or_default();
        Ok(pd::ScanRegionsResponse {
            header: self.header(),
            region_metas: all.iter().map(shown).collect(),
            leaders: all.iter().map(leader).collect(),
            regions: all
                .iter()
                .map(|r| pd::RegionInfo {
                    region: Some(shown(r)),
                    leader: r.leader.map(|p| peer(&p)),
                })
                .collect(),
        })
    }

    /// All stores that are known, with their addresses.
    fn all_stores(&self) -> Vec<(NodeId, String)> {
        let members = self.cluster().settings().members.iter();
        let here = members.map(|n| (*n, self.0.address.clone()));
        let others = self.0.others.as_ref().map(|o| o.addresses()).unwrap_or_default();
        here.chain(others).collect()
    }

    fn store_of(&self, node: NodeId, address: &str) -> meta::Store {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        meta::Store {
            id: node,
            address: address.to_owned(),
            state: 0,
            labels: Vec::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            peer_address: address.to_owned(),
            status_address: address.to_owned(),
            start_timestamp: self.0.started,
            last_heartbeat: now
                .ok()
                .filter(|_| self.cluster().nodes().contains(&node))
                .map_or(0, |d| d.as_nanos() as i64),
            node_state: 1,
        }
    }

    async fn store(self, r: pd::GetStoreRequest) -> RpcResult<pd::GetStoreResponse> {
        self.admit(r.header)?;
        let found = self.all_stores().into_iter().find(|(n, _)| *n == r.store_id);
        Ok(pd::GetStoreResponse {
            header: if found.is_some() {
                self.header()
            } else {
                self.missing("store not found")
            },
            store: found.map(|(n, a)| self.store_of(n, &a)),
        })
    }

    async fn stores(self, r: pd::GetAllStoresRequest) -> RpcResult<pd::GetAllStoresResponse> {
        self.admit(r.header)?;
        // A store that is down and has no replicas was removed.
        let (up, routes) = (self.cluster().nodes(), self.cluster().routes());
        let is_member = |n: &NodeId| up.contains(n) || routes.iter().any(|r| r.region.peer_on(*n).is_some());
        Ok(pd::GetAllStoresResponse {
            header: self.header(),
            stores: self
                .all_stores()
                .iter()
                .filter(|(n, _)| is_member(n))
                .map(|(n, a)| self.store_of(*n, a))
                .collect(),
        })
    }

    async fn raise_safe_point(self, r: pd::UpdateGcSafePointRequest) -> RpcResult<pd::UpdateGcSafePointResponse> {
        self.admit(r.header)?;
        let (to, placement) = (Ts(r.safe_point), self.placement(r.header));
        let ts = self.retry_until_leader(|| placement.raise_safe_point(to)).await?;
        Ok(pd::UpdateGcSafePointResponse {
            header: self.header(),
            new_safe_point: ts.0,
        })
    }

    async fn safe_point(self, r: pd::GetGcSafePointRequest) -> RpcResult<pd::GetGcSafePointResponse> {
        self.admit(r.header)?;
        let ts = self
            .retry_until_leader(|| self.cluster().placement().safe_point())
            .await?;
        Ok(pd::GetGcSafePointResponse {
            header: self.header(),
            safe_point: ts.0,
        })
    }

    async fn alloc_id(self, r: pd::AllocIdRequest) -> RpcResult<pd::AllocIdResponse> {
        self.admit(r.header)?;
        let placement = self.placement(r.header);
        let id = self.retry_until_leader(|| placement.alloc_ids(r.count.max(1))).await?;
        Ok(pd::AllocIdResponse {
            header: self.header(),
            id,
        })
    }

    async fn config(self, r: pd::GetClusterConfigRequest) -> RpcResult<pd::GetClusterConfigResponse> {
        self.admit(r.header)?;
        Ok(pd::GetClusterConfigResponse {
            header: self.header(),
            cluster: Some(meta::Cluster {
                id: self.cluster().settings().cluster,
                max_peer_count: REPLICAS,
            }),
        })
    }

    async fn split_regions(self, r: pd::SplitRegionsRequest) -> RpcResult<pd::SplitRegionsResponse> {
        self.admit(r.header)?;
        let mut regions_id = Vec::new();
        for key in r.split_keys {
            let space = Space::from_route(&key);
            let key = Space::Txn.user_key(&key).unwrap_or(key);
            let order = AdminCommand::Split {
                key: hex::encode(&key),
                raw: space == Space::Raw,
            };
            self.execute(order, Scope::Cluster)
                .await
                .map_err(|e| Status::unavailable(e.to_string()))?;
            let stored = space.stored(&key);
            regions_id.extend(
                self.cluster()
                    .route(&stored)
                    .filter(|r| r.region.start == stored)
                    .map(|r| r.region.id),
            );
        }
        Ok(pd::SplitRegionsResponse {
            header: self.header(),
            finished_percentage: 100,
            regions_id,
        })
    }

    /// Only the default keyspace exists.
    async fn keyspace(self, r: pd::LoadKeyspaceRequest) -> RpcResult<pd::LoadKeyspaceResponse> {
        self.admit(r.header)?;
        if r.name.is_empty() || r.name == "DEFAULT" {
            return Ok(pd::LoadKeyspaceResponse {
                header: self.header(),
                keyspace: Some(meta::KeyspaceMeta {
                    id: 0,
                    name: r.name,
                    state: 0,
                }),
            });
        }
        Ok(pd::LoadKeyspaceResponse {
            header: self.missing("only the default keyspace is supported"),
            keyspace: None,
        })
    }

    pub(crate) fn pd(&self, routes: Routes) -> Routes {
        macro_rules! on {
            ($routes:ident $($method:ident)*) => {{
                $(let front = self.clone();
                let $routes = $routes.on(move |r| front.clone().$method(r));)*
                $routes
            }};
        }
        let routes = on!(routes members region region_by_id scan_regions store stores raise_safe_point safe_point alloc_id
            previous_region gc_state config split_regions keyspace more_timestamps);
        let front = self.clone();
        routes.on_stream(move |_, r| front.clone().tso(r))
    }
}
