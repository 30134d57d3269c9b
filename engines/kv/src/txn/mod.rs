//! Percolator transactions as pure functions of a snapshot, without I/O, a clock or Raft.
//!
//! Each [`Step`] returns the writes to make ([`StepOutput::writes`]) and a reply. The caller must ensure that:
//! * no other step on the same keys runs between the snapshot and the writes ([`Latches`]);
//! * `max_ts` is at least every timestamp at which the keys were read (including [`Step::reads_at`]), and later reads
//!   at higher timestamps see the step's locks. Async and one-phase commits depend on this.
//!
//! The conflict rules are TiKV's: the same transaction loses, with the same error.
//!
//! Keys are in the client's form, and are encoded here ([`qd_kv_model::encode_bytes`]).

mod deadlock;
mod error;
mod gc;
mod latch;
mod lock;
mod oracle;
mod prewrite;
mod reader;
mod scan;
mod status;
mod step;
mod write;

pub use deadlock::{Cycle, WaitGraph};
pub use error::{Conflict, ConflictReason, TxnError};
pub use gc::{GcBatch, collect};
pub use latch::{LatchId, Latches};
pub use lock::{Lock, LockKind};
pub use oracle::{Oracle, OracleError};
pub use prewrite::{Assertion, Mutation, Op, PessimisticAction, Prewrite, PrewriteResult};
pub use reader::{KeyLock, Reader, TxnRecord};
pub use scan::{Scan, ScanItem, scan, scan_locks};
pub use status::{CheckStatus, Status};
pub use step::{PessimisticLock, PessimisticLockResult, Reply, Secondaries, Step, StepOutput, WriteBatch};
pub use write::{Write, WriteKind};

/// Values up to this many bytes are stored inline in the lock and the write record.
pub const SHORT_VALUE: usize = 255;
