//! The subset of etcd's messages in use. Field numbers are from `rpc.proto`, `kv.proto` and `auth.proto`.

use prost::{Message, Oneof};

macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attr:meta])* $field:ident: $type:ty = $prost:tt,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Message)]
        pub(crate) struct $name {
            $(#[prost $prost] $(#[$attr])* pub(crate) $field: $type,)*
        }
    )*};
}

messages! {
    Header {
        cluster_id: u64 = (uint64, tag = "1"),
        member_id: u64 = (uint64, tag = "2"),
        revision: i64 = (int64, tag = "3"),
    }
    KeyValue {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        create_revision: i64 = (int64, tag = "2"),
        mod_revision: i64 = (int64, tag = "3"),
        version: i64 = (int64, tag = "4"),
        value: Vec<u8> = (bytes = "vec", tag = "5"),
        lease: i64 = (int64, tag = "6"),
    }
    /// Any response of which only the header is needed.
    OnlyHeader {
        header: Option<Header> = (message, optional, tag = "1"),
    }
    /// A request without fields.
    EmptyRequest {}

    RangeRequest {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        range_end: Vec<u8> = (bytes = "vec", tag = "2"),
        limit: i64 = (int64, tag = "3"),
        revision: i64 = (int64, tag = "4"),
        serializable: bool = (bool, tag = "7"),
        keys_only: bool = (bool, tag = "8"),
        count_only: bool = (bool, tag = "9"),
    }
    RangeResponse {
        header: Option<Header> = (message, optional, tag = "1"),
        kvs: Vec<KeyValue> = (message, repeated, tag = "2"),
        count: i64 = (int64, tag = "4"),
    }
    PutRequest {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        value: Vec<u8> = (bytes = "vec", tag = "2"),
        lease: i64 = (int64, tag = "3"),
        ignore_lease: bool = (bool, tag = "6"),
    }
    DeleteRequest {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        range_end: Vec<u8> = (bytes = "vec", tag = "2"),
    }
    DeleteResponse {
        deleted: i64 = (int64, tag = "2"),
    }
    RequestOp {
        request: Option<Op> = (oneof = "Op", tags = "1, 2, 3"),
    }
    ResponseOp {
        response: Option<OpResponse> = (oneof = "OpResponse", tags = "1, 2, 3"),
    }
    Compare {
        /// 0 equal, 1 greater, 2 less, 3 not equal.
        result: i32 = (int32, tag = "1"),
        /// 0 version, 1 create revision, 2 mod revision, 3 value.
        target: i32 = (int32, tag = "2"),
        key: Vec<u8> = (bytes = "vec", tag = "3"),
        with: Option<CompareTarget> = (oneof = "CompareTarget", tags = "4, 6"),
    }
    TxnRequest {
        compare: Vec<Compare> = (message, repeated, tag = "1"),
        success: Vec<RequestOp> = (message, repeated, tag = "2"),
        failure: Vec<RequestOp> = (message, repeated, tag = "3"),
    }
    TxnResponse {
        header: Option<Header> = (message, optional, tag = "1"),
        succeeded: bool = (bool, tag = "2"),
        responses: Vec<ResponseOp> = (message, repeated, tag = "3"),
    }
    CompactionRequest {
        revision: i64 = (int64, tag = "1"),
        physical: bool = (bool, tag = "2"),
    }

    WatchRequest {
        request: Option<WatchOp> = (oneof = "WatchOp", tags = "1"),
    }
    WatchCreate {
        key: Vec<u8> = (bytes = "vec", tag = "1"),
        range_end: Vec<u8> = (bytes = "vec", tag = "2"),
        start_revision: i64 = (int64, tag = "3"),
        progress_notify: bool = (bool, tag = "4"),
    }
    WatchResponse {
        header: Option<Header> = (message, optional, tag = "1"),
        created: bool = (bool, tag = "3"),
        canceled: bool = (bool, tag = "4"),
        compact_revision: i64 = (int64, tag = "5"),
        cancel_reason: String = (string, tag = "6"),
        events: Vec<Event> = (message, repeated, tag = "11"),
    }
    Event {
        /// 0 put, 1 delete.
        kind: i32 = (int32, tag = "1"),
        kv: Option<KeyValue> = (message, optional, tag = "2"),
    }

    Lease {
        id: i64 = (int64, tag = "1"),
    }
    GrantRequest {
        ttl: i64 = (int64, tag = "1"),
    }
    GrantResponse {
        id: i64 = (int64, tag = "2"),
    }
    Leases {
        leases: Vec<Lease> = (message, repeated, tag = "2"),
    }
    TimeToLiveRequest {
        id: i64 = (int64, tag = "1"),
        keys: bool = (bool, tag = "2"),
    }
    TimeToLiveResponse {
        id: i64 = (int64, tag = "2"),
        left: i64 = (int64, tag = "3"),
        granted: i64 = (int64, tag = "4"),
        keys: Vec<Vec<u8>> = (bytes = "vec", repeated, tag = "5"),
    }

    Member {
        id: u64 = (uint64, tag = "1"),
        name: String = (string, tag = "2"),
        peer_urls: Vec<String> = (string, repeated, tag = "3"),
        client_urls: Vec<String> = (string, repeated, tag = "4"),
        is_learner: bool = (bool, tag = "5"),
    }
    Members {
        header: Option<Header> = (message, optional, tag = "1"),
        members: Vec<Member> = (message, repeated, tag = "2"),
    }
    MemberAddRequest {
        peer_urls: Vec<String> = (string, repeated, tag = "1"),
        is_learner: bool = (bool, tag = "2"),
    }
    MemberAddResponse {
        member: Option<Member> = (message, optional, tag = "2"),
        members: Vec<Member> = (message, repeated, tag = "3"),
    }
    /// The member to remove, promote or make leader.
    MemberId {
        id: u64 = (uint64, tag = "1"),
    }

    AlarmRequest {
        /// 0 get, 2 deactivate.
        action: i32 = (int32, tag = "1"),
        member: u64 = (uint64, tag = "2"),
        alarm: i32 = (int32, tag = "3"),
    }
    AlarmMember {
        member: u64 = (uint64, tag = "1"),
        alarm: i32 = (int32, tag = "2"),
    }
    Alarms {
        alarms: Vec<AlarmMember> = (message, repeated, tag = "2"),
    }
    Status {
        header: Option<Header> = (message, optional, tag = "1"),
        version: String = (string, tag = "2"),
        db_size: i64 = (int64, tag = "3"),
        leader: u64 = (uint64, tag = "4"),
        raft_index: u64 = (uint64, tag = "5"),
        raft_term: u64 = (uint64, tag = "6"),
        raft_applied: u64 = (uint64, tag = "7"),
        errors: Vec<String> = (string, repeated, tag = "8"),
        db_in_use: i64 = (int64, tag = "9"),
        is_learner: bool = (bool, tag = "10"),
        /// Since 3.6.
        db_quota: i64 = (int64, tag = "12"),
    }
    HashRequest {
        revision: i64 = (int64, tag = "1"),
    }
    Hash {
        header: Option<Header> = (message, optional, tag = "1"),
        hash: u32 = (uint32, tag = "2"),
        compact_revision: i64 = (int64, tag = "3"),
    }
    SnapshotPart {
        remaining: u64 = (uint64, tag = "2"),
        blob: Vec<u8> = (bytes = "vec", tag = "3"),
    }

    AuthenticateRequest {
        name: String = (string, tag = "1"),
        password: String = (string, tag = "2"),
    }
    AuthenticateResponse {
        token: String = (string, tag = "2"),
    }
}

/// One operation of a transaction.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Op {
    #[prost(message, tag = "1")]
    Range(RangeRequest),
    #[prost(message, tag = "2")]
    Put(PutRequest),
    #[prost(message, tag = "3")]
    Delete(DeleteRequest),
}

/// The result of one operation.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum OpResponse {
    #[prost(message, tag = "1")]
    Range(RangeResponse),
    #[prost(message, tag = "2")]
    Put(OnlyHeader),
    #[prost(message, tag = "3")]
    Delete(DeleteResponse),
}

/// The value that a key is compared with.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum CompareTarget {
    #[prost(int64, tag = "4")]
    Version(i64),
    #[prost(int64, tag = "6")]
    Modified(i64),
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum WatchOp {
    #[prost(message, tag = "1")]
    Create(WatchCreate),
}

/// Alarm names, indexed by their protocol value.
const ALARMS: [&str; 3] = ["NONE", "NOSPACE", "CORRUPT"];

pub(crate) fn alarm_name(number: i32) -> String {
    let known = usize::try_from(number).ok().and_then(|n| ALARMS.get(n));
    known.map_or_else(|| format!("alarm {number}"), |n| (*n).to_owned())
}

pub(crate) fn alarm_number(name: &str) -> Option<i32> {
    let place = ALARMS.iter().position(|n| *n == name)?;
    i32::try_from(place).ok()
}

/// Converts a revision to etcd's type. Revisions start at 1 and fit 63 bits.
pub(crate) fn signed(revision: u64) -> i64 {
    i64::try_from(revision).unwrap_or(i64::MAX)
}

pub(crate) fn unsigned(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0)
}
