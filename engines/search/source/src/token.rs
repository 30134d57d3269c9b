//! Query cancellation. Each query has a generation number and stops once it is no longer the newest. Workers check
//! often enough to stop within milliseconds.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// A generation counter for queries. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Generations(Arc<AtomicU64>);

impl Generations {
    /// Starts a query and cancels all earlier ones.
    #[must_use]
    pub fn begin(&self) -> Token {
        Token {
            own: self.0.fetch_add(1, Ordering::AcqRel) + 1,
            newest: Arc::clone(&self.0),
        }
    }

    /// Cancels all running queries.
    pub fn cancel(&self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }
}

/// The cancellation token of one query.
#[derive(Debug, Clone)]
pub struct Token {
    own: u64,
    newest: Arc<AtomicU64>,
}

impl Token {
    /// Returns whether the query is still the newest.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.newest.load(Ordering::Relaxed) == self.own
    }

    /// Returns the generation number.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_ends_with_the_next_one_or_by_request() {
        let all = Generations::default();
        let one = all.begin();
        assert!(one.is_live() && one.clone().is_live());
        let two = all.begin();
        assert!(!one.is_live() && two.is_live());
        all.cancel();
        assert!(!two.is_live());
    }
}
