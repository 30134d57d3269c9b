//! `BatchCommands`, the stream over which TiKV's Go and Java clients send their requests.
//!
//! A command is a message with one field. Its number selects a unary method, whose request it contains.

use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::encoding::{self, WireType};
use tonic::Streaming;

use crate::{Call, Messages, Routes, kv};

/// The number of commands of one stream that run at a time.
const MAX_IN_FLIGHT: usize = 4096;

/// Several commands.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchCommandsRequest {
    /// The encoded commands.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub requests: Vec<Bytes>,
    /// An ID for each command.
    #[prost(uint64, repeated, tag = "2")]
    pub request_ids: Vec<u64>,
}

/// Responses to commands, in any order.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BatchCommandsResponse {
    /// The encoded responses. One is empty if its command is unsupported or invalid, as in TiKV.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub responses: Vec<Bytes>,
    /// The ID of each response's command.
    #[prost(uint64, repeated, tag = "2")]
    pub request_ids: Vec<u64>,
}

fn method_path(field: u32) -> Option<&'static str> {
    Some(match field {
        1 => kv::GetRequest::PATH,
        2 => kv::ScanRequest::PATH,
        3 => kv::PrewriteRequest::PATH,
        4 => kv::CommitRequest::PATH,
        7 => kv::BatchGetRequest::PATH,
        8 => kv::BatchRollbackRequest::PATH,
        9 => kv::ScanLockRequest::PATH,
        10 => kv::ResolveLockRequest::PATH,
        11 => kv::GcRequest::PATH,
        12 => kv::DeleteRangeRequest::PATH,
        13 => kv::RawGetRequest::PATH,
        14 => kv::RawBatchGetRequest::PATH,
        15 => kv::RawPutRequest::PATH,
        16 => kv::RawBatchPutRequest::PATH,
        17 => kv::RawDeleteRequest::PATH,
        18 => kv::RawBatchDeleteRequest::PATH,
        19 => kv::RawScanRequest::PATH,
        20 => kv::RawDeleteRangeRequest::PATH,
        21 => kv::RawBatchScanRequest::PATH,
        23 => kv::PessimisticLockRequest::PATH,
        24 => kv::PessimisticRollbackRequest::PATH,
        25 => kv::CheckTxnStatusRequest::PATH,
        26 => kv::TxnHeartBeatRequest::PATH,
        33 => kv::CheckSecondaryLocksRequest::PATH,
        _ => return None,
    })
}

async fn execute(routes: Routes, mut command: Bytes) -> Option<Vec<u8>> {
    let (field, WireType::LengthDelimited) = encoding::decode_key(&mut command).ok()? else {
        return None;
    };
    let length = prost::decode_length_delimiter(&mut command)
        .ok()
        .filter(|length| *length <= command.len())?;
    let response = routes
        .call_encoded(method_path(field)?, command.split_to(length))
        .await?;
    let mut encoded = Vec::with_capacity(response.len() + 8);
    encoding::bytes::encode(field, &response, &mut encoded);
    Some(encoded)
}

/// Runs the commands of a stream concurrently. After `stop` it reads no more and ends with the last response.
pub fn serve(
    routes: Routes,
    batches: Streaming<BatchCommandsRequest>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Messages<BatchCommandsResponse> {
    let batches = batches
        .take_until(stop)
        .take_while(|batch| std::future::ready(batch.is_ok()));
    let commands = batches.flat_map(|batch| {
        let batch = batch.unwrap_or_default();
        stream::iter(batch.request_ids.into_iter().zip(batch.requests))
    });
    let responses = commands.map(move |(id, command)| {
        // A task of its own keeps a command that holds latches going while the client does not read.
        let task = tokio::spawn(execute(routes.clone(), command));
        async move {
            let response = task.await.ok().flatten().unwrap_or_default();
            Ok(BatchCommandsResponse {
                responses: vec![response.into()],
                request_ids: vec![id],
            })
        }
    });
    Box::pin(responses.buffer_unordered(MAX_IN_FLIGHT))
}
