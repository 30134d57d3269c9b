//! The client side of gRPC calls.

use std::time::Duration;

use qd_grpc::MAX_MESSAGE_BYTES;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{IntoStreamingRequest, Request, Status, Streaming};

use crate::{batch, fault, health, kv, pd, peers};

/// A request type, with its gRPC path and response type.
pub trait Call: prost::Message + Default + Send + 'static {
    /// Service and method.
    const PATH: &'static str;
    /// The response type.
    type Reply: prost::Message + Default + Send + 'static;
}

macro_rules! calls {
    ($service:literal: $($method:literal $module:ident::$request:ident => $reply:ident,)*) => {$(
        impl Call for $module::$request {
            const PATH: &'static str = concat!("/", $service, "/", $method);
            type Reply = $module::$reply;
        }
    )*};
}

calls! { "tikvpb.Tikv":
    "KvGet" kv::GetRequest => GetResponse,
    "KvScan" kv::ScanRequest => ScanResponse,
    "KvBatchGet" kv::BatchGetRequest => BatchGetResponse,
    "KvPrewrite" kv::PrewriteRequest => PrewriteResponse,
    "KvCommit" kv::CommitRequest => CommitResponse,
    "KvBatchRollback" kv::BatchRollbackRequest => BatchRollbackResponse,
    "KvPessimisticLock" kv::PessimisticLockRequest => PessimisticLockResponse,
    "KVPessimisticRollback" kv::PessimisticRollbackRequest => PessimisticRollbackResponse,
    "KvTxnHeartBeat" kv::TxnHeartBeatRequest => TxnHeartBeatResponse,
    "KvCheckTxnStatus" kv::CheckTxnStatusRequest => CheckTxnStatusResponse,
    "KvCheckSecondaryLocks" kv::CheckSecondaryLocksRequest => CheckSecondaryLocksResponse,
    "KvScanLock" kv::ScanLockRequest => ScanLockResponse,
    "KvResolveLock" kv::ResolveLockRequest => ResolveLockResponse,
    "KvGC" kv::GcRequest => GcResponse,
    "KvDeleteRange" kv::DeleteRangeRequest => DeleteRangeResponse,
    "UnsafeDestroyRange" kv::UnsafeDestroyRangeRequest => UnsafeDestroyRangeResponse,
    "RawGet" kv::RawGetRequest => RawGetResponse,
    "RawBatchGet" kv::RawBatchGetRequest => RawBatchGetResponse,
    "RawGetKeyTTL" kv::RawGetKeyTtlRequest => RawGetKeyTtlResponse,
    "RawPut" kv::RawPutRequest => RawPutResponse,
    "RawBatchPut" kv::RawBatchPutRequest => RawBatchPutResponse,
    "RawDelete" kv::RawDeleteRequest => RawDeleteResponse,
    "RawBatchDelete" kv::RawBatchDeleteRequest => RawBatchDeleteResponse,
    "RawScan" kv::RawScanRequest => RawScanResponse,
    "RawBatchScan" kv::RawBatchScanRequest => RawBatchScanResponse,
    "RawDeleteRange" kv::RawDeleteRangeRequest => RawDeleteRangeResponse,
    "RawCompareAndSwap" kv::RawCasRequest => RawCasResponse,
    "RawChecksum" kv::RawChecksumRequest => RawChecksumResponse,
    "BatchCommands" batch::BatchCommandsRequest => BatchCommandsResponse,
    "SplitRegion" kv::SplitRegionRequest => SplitRegionResponse,
}

calls! { "pdpb.PD":
    "GetMembers" pd::GetMembersRequest => GetMembersResponse,
    "Tso" pd::TsoRequest => TsoResponse,
    "GetRegion" pd::GetRegionRequest => GetRegionResponse,
    "GetPrevRegion" pd::GetPrevRegionRequest => GetRegionResponse,
    "GetGCState" pd::GetGcStateRequest => GetGcStateResponse,
    "GetRegionByID" pd::GetRegionByIdRequest => GetRegionResponse,
    "ScanRegions" pd::ScanRegionsRequest => ScanRegionsResponse,
    "GetStore" pd::GetStoreRequest => GetStoreResponse,
    "GetAllStores" pd::GetAllStoresRequest => GetAllStoresResponse,
    "UpdateGCSafePoint" pd::UpdateGcSafePointRequest => UpdateGcSafePointResponse,
    "GetGCSafePoint" pd::GetGcSafePointRequest => GetGcSafePointResponse,
    "AllocID" pd::AllocIdRequest => AllocIdResponse,
    "GetClusterConfig" pd::GetClusterConfigRequest => GetClusterConfigResponse,
    "SplitRegions" pd::SplitRegionsRequest => SplitRegionsResponse,
}

calls! { "quarterdeck.Peers":
    "Talk" peers::Frame => Frame,
    "GetTimestamps" pd::GetTimestampsRequest => GetTimestampsResponse,
}

calls! { "grpc.health.v1.Health":
    "Check" health::CheckRequest => CheckResponse,
}

calls! { "keyspacepb.Keyspace":
    "LoadKeyspace" pd::LoadKeyspaceRequest => LoadKeyspaceResponse,
}

/// A response that can carry a region error.
pub trait Regional {
    /// Removes and returns the region error.
    fn take_region_error(&mut self) -> Option<fault::Error>;
}

macro_rules! regional {
    ($($reply:ident)*) => {$(
        impl Regional for kv::$reply {
            fn take_region_error(&mut self) -> Option<fault::Error> {
                self.region_error.take()
            }
        }
    )*};
}

regional! {
    GetResponse ScanResponse BatchGetResponse PrewriteResponse CommitResponse BatchRollbackResponse
    PessimisticLockResponse PessimisticRollbackResponse TxnHeartBeatResponse CheckTxnStatusResponse
    CheckSecondaryLocksResponse ScanLockResponse ResolveLockResponse GcResponse DeleteRangeResponse
    UnsafeDestroyRangeResponse RawGetResponse RawBatchGetResponse RawGetKeyTtlResponse RawPutResponse
    RawBatchPutResponse RawDeleteResponse RawBatchDeleteResponse RawScanResponse RawBatchScanResponse
    RawDeleteRangeResponse RawCasResponse RawChecksumResponse SplitRegionResponse
}

/// Returns a client that also refuses to send a message above the servers' limit.
async fn ready(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    match qd_grpc::ready(channel.clone()).await {
        Ok(client) => Ok(client.max_encoding_message_size(MAX_MESSAGE_BYTES)),
        Err(status) => Err(Status::unavailable(status.message())),
    }
}

/// Makes a unary call. Fails if the request cannot be sent, is rejected or times out.
pub async fn call<C: Call>(channel: &Channel, request: C, timeout: Duration) -> Result<C::Reply, Status> {
    let work = async {
        let mut request = Request::new(request);
        request.set_timeout(timeout);
        qd_grpc::unary(ready(channel).await?, C::PATH, request).await
    };
    tokio::time::timeout(timeout, work)
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")))
}

/// Opens a bidirectional stream.
pub async fn stream<C: Call>(
    channel: &Channel,
    requests: impl IntoStreamingRequest<Message = C>,
) -> Result<Streaming<C::Reply>, Status> {
    qd_grpc::streaming(ready(channel).await?, C::PATH, requests.into_streaming_request()).await
}
