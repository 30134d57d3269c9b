//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[doc(hidden)]
pub use crate::DurableIndexes as Durable;
#[deprecated(note = "renamed to `CommitStats`")]
pub type Written = crate::CommitStats;

impl<S: qd_kv_model::Snapshot> crate::Export<'_, S> {
    #[deprecated(note = "renamed to `next_chunk`")]
    pub fn next_piece(&mut self) -> Result<Option<Vec<u8>>, qd_kv_model::ReadError> {
        self.next_chunk()
    }
}
