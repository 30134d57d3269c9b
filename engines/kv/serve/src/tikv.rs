//! The TiKV gRPC service.

mod raw;
mod redirect;

use std::sync::atomic::Ordering;
use std::time::Duration;

use qd_kv::multi_raft::Refusal;
use qd_kv::txn::{
    Assertion, CheckStatus, Mutation, Op, PessimisticAction, PessimisticLock, Prewrite, Reply, ScanItem, Secondaries,
    Status as TxnStatus, Step, TxnError,
};
use qd_kv::{MemberState, ReadMode, RegionRef, Service, ServiceError};
use qd_kv_model::{Direction, Epoch, Space, Ts};
use qd_kv_wire::{Routes, batch, fault, health, kv};
use tonic::Status;

use crate::Frontend;
use crate::convert::{ErrorResponse, RAW_VIEW, ResponseError, key_error, lock_info, of_lock, region};

/// Maximum wait for a pessimistic lock. The client gives up after two seconds.
const MAX_LOCK_WAIT: Duration = Duration::from_secs(1);

/// The age in milliseconds at which a status check rolls back a transaction whose primary was never written.
/// `tikv-client` 0.4.0 does not recognise "transaction not found" and never requests that rollback, so a client that
/// died between prewrites would leave its locks forever. Rolling back an uncommitted transaction is always safe.
const ORPHAN_MS: u64 = 10_000;

type RequestContext = Option<kv::Context>;
type RpcResult<T> = Result<T, Status>;

/// Returns the transactions whose locks a read may ignore.
fn known(context: &RequestContext) -> Vec<Ts> {
    let all = context.iter().flat_map(|c| &c.resolved_locks);
    all.copied().map(Ts).collect()
}

fn has_raw_view(context: &RequestContext) -> bool {
    context
        .as_ref()
        .and_then(|context| context.peer)
        .is_some_and(|peer| peer.id & RAW_VIEW != 0)
}

/// Returns a scan's range and direction. A reverse scan gives its upper bound first.
fn bounds(start: Vec<u8>, end: Vec<u8>, reverse: bool) -> (Vec<u8>, Vec<u8>, Direction) {
    if reverse {
        (end, start, Direction::Backward)
    } else {
        (start, end, Direction::Forward)
    }
}

fn mutation(m: kv::Mutation, action: Option<i32>, sure: bool) -> RpcResult<Mutation> {
    Ok(Mutation {
        op: match m.op {
            kv::op::PUT => Op::Put,
            kv::op::DELETE => Op::Delete,
            kv::op::LOCK => Op::Lock,
            kv::op::INSERT => Op::Insert,
            kv::op::CHECK_NOT_EXISTS => Op::CheckNotExists,
            n => return Err(Status::invalid_argument(format!("unknown mutation type {n}"))),
        },
        key: m.key,
        value: m.value,
        assertion: match m.assertion {
            1 if sure => Assertion::Exist,
            2 if sure => Assertion::NotExist,
            _ => Assertion::None,
        },
        pessimism: match action {
            Some(1) => PessimisticAction::Locked,
            Some(2) => PessimisticAction::CheckNewer,
            _ => PessimisticAction::Skip,
        },
    })
}

fn status_reply(key: &[u8], fate: TxnStatus) -> kv::CheckTxnStatusResponse {
    let mut out = kv::CheckTxnStatusResponse::default();
    match fate {
        TxnStatus::Committed(ts) => out.commit_version = ts.0,
        TxnStatus::RolledBack => {}
        TxnStatus::Expired => out.action = kv::action::EXPIRED,
        TxnStatus::PessimisticExpired => out.action = kv::action::PESSIMISTIC_EXPIRED,
        TxnStatus::AbsentRolledBack => out.action = kv::action::ABSENT_ROLLED_BACK,
        TxnStatus::Absent => out.action = kv::action::ABSENT,
        TxnStatus::Alive { lock, pushed } => {
            // Zero would mean that the lock is not alive.
            out.lock_ttl = lock.ttl.max(1);
            out.lock_info = Some(of_lock(key, &lock));
            if pushed {
                out.action = kv::action::PUSHED;
            }
        }
    }
    out
}

impl Frontend {
    /// Returns the service and region that a request addresses.
    fn at(&self, context: &RequestContext) -> Result<(Service, RegionRef), Box<fault::Error>> {
        let c = context.clone().unwrap_or_default();
        let place = RegionRef {
            region: c.region_id,
            epoch: c.region_epoch.map(|e| Epoch {
                conf_ver: e.conf_ver,
                version: e.version,
            }),
        };
        let store = c.peer.map_or(0, |p| p.store_id);
        let service = if store == 0 {
            self.cluster().leader(c.region_id)
        } else {
            self.cluster().service(store)
        };
        service.map(|s| (s, place)).ok_or_else(|| {
            Box::new(fault::Error {
                message: format!("store {store} is not served at this address"),
                store_not_match: Some(fault::StoreNotMatch {
                    request_store_id: store,
                    actual_store_id: 0,
                }),
                ..fault::Error::default()
            })
        })
    }

    /// Returns `ServerIsBusy` with the cause if most nodes of a single-process cluster have failed, as retrying cannot
    /// help.
    fn busy_or(&self, error: Box<fault::Error>) -> ResponseError {
        let members = &self.cluster().settings().members;
        let failed = members
            .iter()
            .filter(|n| matches!(self.cluster().state(**n), MemberState::Failed(_)));
        if self.0.others.is_some() || failed.count() * 2 < members.len() {
            return ResponseError::Region(error);
        }
        let reason = self.explained("the cluster cannot write");
        ResponseError::Region(Box::new(fault::Error {
            message: reason.clone(),
            server_is_busy: Some(fault::ServerIsBusy {
                reason,
                backoff_ms: 1000,
            }),
            ..fault::Error::default()
        }))
    }

    fn error_response<R: ErrorResponse>(&self, fail: ServiceError, space: Space) -> RpcResult<R> {
        self.0.failures.count(&fail);
        let known = |region, peer| {
            let replica = self.cluster().members().into_iter().find_map(|m| m.replica(region))?;
            replica.region.peer(peer).copied()
        };
        R::from_error(match ResponseError::of(fail, space, known)? {
            ResponseError::Region(e) => self.busy_or(e),
            other => other,
        })
    }

    /// Runs `work` on the addressed region and converts its result to a response.
    async fn work<T, R: ErrorResponse, W: Future<Output = Result<T, ServiceError>>>(
        &self,
        context: &RequestContext,
        space: Space,
        work: impl FnOnce(Service, RegionRef) -> W,
        answer: impl FnOnce(T) -> R,
    ) -> RpcResult<R> {
        let (service, place) = match self.at(context) {
            Ok(at) => at,
            Err(e) => return R::from_error(self.busy_or(e)),
        };
        match work(service, place).await {
            Ok(t) => Ok(answer(t)),
            // A peer without the mark would change the client's view, so it has to look the leader up.
            Err(ServiceError::Refused(Refusal::NotLeader { region, .. })) if has_raw_view(context) => {
                self.error_response(ServiceError::Refused(Refusal::NoRegion(region)), space)
            }
            Err(fail) => self.error_response(fail, space),
        }
    }

    /// Like `work`, for a read that the context may direct to a follower. Raw reads have no timestamp.
    async fn read<T, R: ErrorResponse, W: Future<Output = Result<T, ServiceError>>>(
        &self,
        context: &RequestContext,
        ts: Option<Ts>,
        work: impl FnOnce(Service, RegionRef) -> W,
        answer: impl FnOnce(T) -> R,
    ) -> RpcResult<R> {
        let mode = context
            .as_ref()
            .filter(|c| c.replica_read || c.stale_read)
            .map(|c| match ts {
                None => ReadMode::FollowerRaw,
                Some(ts) if c.stale_read => ReadMode::Stale(ts),
                Some(ts) => ReadMode::Follower(ts),
            });
        let work = |mut service, mut at| async move {
            if let Some(mode) = mode {
                (service, at) = self.cluster().replica(service, at, mode).await?;
                self.0.replica_reads.fetch_add(1, Ordering::Relaxed);
            }
            work(service, at).await
        };
        self.work(context, ts.map_or(Space::Raw, |_| Space::Txn), work, answer)
            .await
    }

    async fn step<R: ErrorResponse>(
        &self,
        context: &RequestContext,
        step: Step,
        wait: Duration,
        answer: impl FnOnce(Reply) -> R,
    ) -> RpcResult<R> {
        let work = |s: Service, at| async move { s.step(at, step, wait).await };
        self.work(context, Space::Txn, work, answer).await
    }

    async fn get(self, r: kv::GetRequest) -> RpcResult<kv::GetResponse> {
        let known = known(&r.context);
        let work = |s: Service, at| async move {
            let mut all = s.get(at, vec![r.key], Ts(r.version), known).await?;
            match all.pop() {
                Some((_, value)) => Ok(value?),
                None => Ok(None),
            }
        };
        let answer = |value: Option<Vec<u8>>| kv::GetResponse {
            not_found: value.is_none(),
            value: value.unwrap_or_default(),
            ..kv::GetResponse::default()
        };
        self.read(&r.context, Some(Ts(r.version)), work, answer).await
    }

    async fn batch_get(self, r: kv::BatchGetRequest) -> RpcResult<kv::BatchGetResponse> {
        let known = known(&r.context);
        let work = |s: Service, at| async move { s.get(at, r.keys, Ts(r.version), known).await };
        type KeyResult = (Vec<u8>, Result<Option<Vec<u8>>, TxnError>);
        let answer = |all: Vec<KeyResult>| {
            let pairs = all.into_iter().filter_map(|(key, value)| match value {
                Ok(None) => None,
                Ok(Some(value)) => Some(kv::KvPair {
                    error: None,
                    key,
                    value,
                }),
                Err(e) => Some(kv::KvPair {
                    error: Some(key_error(&e)),
                    key,
                    value: Vec::new(),
                }),
            });
            kv::BatchGetResponse {
                pairs: pairs.collect(),
                ..kv::BatchGetResponse::default()
            }
        };
        self.read(&r.context, Some(Ts(r.version)), work, answer).await
    }

    async fn scan(self, r: kv::ScanRequest) -> RpcResult<kv::ScanResponse> {
        let known = known(&r.context);
        let (start, end, direction) = bounds(r.start_key, r.end_key, r.reverse);
        let (limit, ts, key_only) = (r.limit as usize, Ts(r.version), r.key_only);
        let work = |s: Service, at| async move { s.scan(at, (start, end), ts, limit, direction, known).await };
        let answer = |all: Vec<ScanItem>| {
            let pairs = all.into_iter().map(|f| match f {
                ScanItem::Pair((key, value)) => kv::KvPair {
                    error: None,
                    key,
                    value: if key_only { Vec::new() } else { value },
                },
                ScanItem::Locked(l) => kv::KvPair {
                    key: l.key.clone(),
                    error: Some(key_error(&TxnError::Locked(l))),
                    value: Vec::new(),
                },
            });
            kv::ScanResponse {
                pairs: pairs.collect(),
                ..kv::ScanResponse::default()
            }
        };
        self.read(&r.context, Some(Ts(r.version)), work, answer).await
    }

    async fn prewrite(self, r: kv::PrewriteRequest) -> RpcResult<kv::PrewriteResponse> {
        let actions = r.pessimistic_actions;
        let mutations = r.mutations.into_iter().enumerate();
        let step = Step::Prewrite(Prewrite {
            mutations: mutations
                .map(|(i, m)| mutation(m, actions.get(i).copied(), r.assertion_level != 0))
                .collect::<RpcResult<_>>()?,
            primary: r.primary_lock,
            start_ts: Ts(r.start_version),
            ttl: r.lock_ttl,
            txn_size: r.txn_size,
            for_update_ts: Ts(r.for_update_ts),
            min_commit_ts: Ts(r.min_commit_ts),
            async_commit: r.use_async_commit.then_some(r.secondaries),
            one_phase: r.try_one_pc,
            max_commit_ts: Ts(r.max_commit_ts),
        });
        let answer = |reply| match reply {
            Reply::Prewritten(p) => kv::PrewriteResponse {
                errors: p.errors.iter().map(key_error).collect(),
                min_commit_ts: p.min_commit_ts.0,
                one_pc_commit_ts: p.one_phase_commit_ts.0,
                region_error: None,
            },
            _ => kv::PrewriteResponse::default(),
        };
        self.step(&r.context, step, Duration::ZERO, answer).await
    }

    async fn commit(self, r: kv::CommitRequest) -> RpcResult<kv::CommitResponse> {
        let step = Step::Commit(Ts(r.start_version), Ts(r.commit_version), r.keys);
        let answer = |reply| kv::CommitResponse {
            commit_version: if let Reply::Committed(ts) = reply { ts.0 } else { 0 },
            ..kv::CommitResponse::default()
        };
        self.step(&r.context, step, Duration::ZERO, answer).await
    }

    async fn rollback(self, r: kv::BatchRollbackRequest) -> RpcResult<kv::BatchRollbackResponse> {
        let step = Step::Rollback(Ts(r.start_version), r.keys);
        self.step(&r.context, step, Duration::ZERO, |_| {
            kv::BatchRollbackResponse::default()
        })
        .await
    }

    async fn pessimistic_lock(self, r: kv::PessimisticLockRequest) -> RpcResult<kv::PessimisticLockResponse> {
        let (values, existence) = (r.return_values, r.check_existence);
        let step = Step::PessimisticLock(PessimisticLock {
            // A not-exist assertion is checked when the key is locked.
            keys: r.mutations.into_iter().map(|m| (m.key, m.assertion == 2)).collect(),
            primary: r.primary_lock,
            start_ts: Ts(r.start_version),
            ttl: r.lock_ttl,
            for_update_ts: Ts(r.for_update_ts),
            min_commit_ts: Ts(r.min_commit_ts),
            return_values: values || existence,
        });
        let wait = match r.wait_timeout {
            ..0 => Duration::ZERO,
            0 => MAX_LOCK_WAIT,
            ms => Duration::from_millis(ms.unsigned_abs()).min(MAX_LOCK_WAIT),
        };
        let answer = |reply| match reply {
            Reply::PessimisticLocked(l) => kv::PessimisticLockResponse {
                region_error: None,
                errors: l.errors.iter().map(key_error).collect(),
                not_founds: l.values.iter().map(Option::is_none).collect(),
                values: if values {
                    l.values.into_iter().map(Option::unwrap_or_default).collect()
                } else {
                    Vec::new()
                },
            },
            _ => kv::PessimisticLockResponse::default(),
        };
        self.step(&r.context, step, wait, answer).await
    }

    async fn pessimistic_rollback(
        self,
        r: kv::PessimisticRollbackRequest,
    ) -> RpcResult<kv::PessimisticRollbackResponse> {
        let step = Step::PessimisticRollback(Ts(r.start_version), Ts(r.for_update_ts), r.keys);
        let answer = |_| kv::PessimisticRollbackResponse::default();
        self.step(&r.context, step, Duration::ZERO, answer).await
    }

    async fn heartbeat(self, r: kv::TxnHeartBeatRequest) -> RpcResult<kv::TxnHeartBeatResponse> {
        let step = Step::HeartBeat(r.primary_lock, Ts(r.start_version), r.advise_lock_ttl);
        let answer = |reply| kv::TxnHeartBeatResponse {
            lock_ttl: if let Reply::Ttl(ms) = reply { ms } else { 0 },
            ..kv::TxnHeartBeatResponse::default()
        };
        self.step(&r.context, step, Duration::ZERO, answer).await
    }

    async fn check_status(self, r: kv::CheckTxnStatusRequest) -> RpcResult<kv::CheckTxnStatusResponse> {
        let key = r.primary_key.clone();
        let age_ms = Ts(r.current_ts)
            .physical_ms()
            .saturating_sub(Ts(r.lock_ts).physical_ms());
        let step = Step::CheckStatus(CheckStatus {
            primary: r.primary_key,
            start_ts: Ts(r.lock_ts),
            caller_ts: Ts(r.caller_start_ts),
            now: Ts(r.current_ts),
            rollback_if_absent: r.rollback_if_not_exist || age_ms > ORPHAN_MS,
            force_sync: r.force_sync_commit,
            resolving_pessimistic: r.resolving_pessimistic_lock,
            verify_primary: r.verify_is_primary,
        });
        let answer = |reply| match reply {
            Reply::Status(fate) => status_reply(&key, fate),
            _ => kv::CheckTxnStatusResponse::default(),
        };
        self.step(&r.context, step, Duration::ZERO, answer).await
    }

    async fn check_secondaries(self, r: kv::CheckSecondaryLocksRequest) -> RpcResult<kv::CheckSecondaryLocksResponse> {
        let step = Step::CheckSecondaries(Ts(r.start_version), r.keys);
        let answer = |reply| {
            let mut out = kv::CheckSecondaryLocksResponse::default();
            match reply {
                Reply::Secondaries(Secondaries::Locked(all)) => out.locks = all.iter().map(lock_info).collect(),
                Reply::Secondaries(Secondaries::Committed(ts)) => out.commit_ts = ts.0,
                _ => {}
            }
            out
        };
        self.step(&r.context, step, Duration::ZERO, answer).await
    }

    async fn scan_lock(self, r: kv::ScanLockRequest) -> RpcResult<kv::ScanLockResponse> {
        let limit = if r.limit == 0 { usize::MAX } else { r.limit as usize };
        let range = (r.start_key, r.end_key);
        let work = |s: Service, at| async move { s.locks(at, range, Ts(r.max_version), limit).await };
        let answer = |all: Vec<qd_kv::txn::KeyLock>| kv::ScanLockResponse {
            locks: all.iter().map(lock_info).collect(),
            ..kv::ScanLockResponse::default()
        };
        self.work(&r.context, Space::Txn, work, answer).await
    }

    async fn resolve(self, r: kv::ResolveLockRequest) -> RpcResult<kv::ResolveLockResponse> {
        let work = |s: Service, at| async move {
            if !r.keys.is_empty() {
                let step = Step::Resolve(Ts(r.start_version), Ts(r.commit_version), r.keys);
                return s.step(at, step, Duration::ZERO).await.map(drop);
            }
            if r.txn_infos.is_empty() {
                return s.resolve(at, Ts(r.start_version), Ts(r.commit_version)).await;
            }
            for t in r.txn_infos {
                s.resolve(at, Ts(t.txn), Ts(t.status)).await?;
            }
            Ok(())
        };
        self.work(&r.context, Space::Txn, work, |()| kv::ResolveLockResponse::default())
            .await
    }

    async fn gc(self, r: kv::GcRequest) -> RpcResult<kv::GcResponse> {
        let work = |s: Service, at: RegionRef| async move { s.collect(at.region, Ts(r.safe_point)).await };
        self.work(&r.context, Space::Txn, work, |_| kv::GcResponse::default())
            .await
    }

    async fn delete_range(self, r: kv::DeleteRangeRequest) -> RpcResult<kv::DeleteRangeResponse> {
        let work = |s: Service, at| async move { s.destroy_range(at, &r.start_key, &r.end_key).await };
        self.work(&r.context, Space::Txn, work, |()| kv::DeleteRangeResponse::default())
            .await
    }

    /// Deletes the range in all regions, whichever store receives the request. Clients send it to every store.
    async fn destroy_range(self, r: kv::UnsafeDestroyRangeRequest) -> RpcResult<kv::UnsafeDestroyRangeResponse> {
        let mut left = self.cluster().routes();
        let mut tries = 0;
        while let Some(route) = left.pop() {
            let region = route.region.id;
            let at = RegionRef {
                region,
                epoch: Some(route.region.epoch),
            };
            let done = match self.cluster().leader(region) {
                Some(service) => service.destroy_range(at, &r.start_key, &r.end_key).await,
                None => match &self.0.others {
                    Some(others) => {
                        let make = |context| kv::DeleteRangeRequest {
                            context,
                            start_key: r.start_key.clone(),
                            end_key: r.end_key.clone(),
                        };
                        others
                            .call_leader(&route, make)
                            .await
                            .map(drop)
                            .map_err(ServiceError::from)
                    }
                    None => Err(ServiceError::Refused(Refusal::NotLeader { region, leader: None })),
                },
            };
            match done {
                Ok(()) => {}
                // A region split or changed its leader. Deleting is idempotent, so start over.
                Err(ServiceError::Refused(_)) if tries < 50 => {
                    tries += 1;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    left = self.cluster().routes();
                }
                Err(fail) => return self.error_response(fail, Space::Txn),
            }
        }
        Ok(kv::UnsafeDestroyRangeResponse::default())
    }

    async fn split(self, r: kv::SplitRegionRequest) -> RpcResult<kv::SplitRegionResponse> {
        let space = if r.is_raw_kv { Space::Raw } else { Space::Txn };
        let mut regions = Vec::new();
        for key in r.split_keys {
            match self.cluster().split(space.stored(&key)).await {
                Ok(new) => regions.extend(new.iter().map(|r| region(r, space))),
                Err(fail) => return self.error_response(fail, space),
            }
        }
        Ok(kv::SplitRegionResponse {
            regions,
            region_error: None,
        })
    }

    pub(crate) fn tikv(&self, routes: Routes) -> Routes {
        macro_rules! on {
            ($routes:ident $($method:ident)*) => {{
                $(let front = self.clone();
                let $routes = $routes.on(move |r| front.clone().$method(r));)*
                $routes
            }};
        }
        macro_rules! on_raw {
            ($routes:ident $($method:ident)*) => {{
                $(let front = self.clone();
                let $routes = $routes.on(move |r| front.clone().serve_raw(r, Frontend::$method));)*
                $routes
            }};
        }
        let routes = on!(routes get batch_get scan prewrite commit rollback pessimistic_lock pessimistic_rollback heartbeat
            check_status check_secondaries scan_lock resolve gc delete_range destroy_range split);
        let routes = on_raw!(routes raw_get raw_ttl raw_batch_get raw_put raw_batch_put raw_delete raw_batch_delete raw_scan
            raw_batch_scan raw_delete_range raw_cas raw_checksum);
        let front = self.clone();
        routes
            .on(async |_: health::CheckRequest| {
                Ok(health::CheckResponse {
                    status: health::SERVING,
                })
            })
            .on_stream(move |routes, batches| {
                let front = front.clone();
                batch::serve(routes, batches, async move { front.0.http.stopped().await })
            })
    }
}
