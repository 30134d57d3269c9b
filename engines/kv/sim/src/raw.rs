//! Raw key clients. Each runs one operation at a time and records a history per key.

use std::collections::BTreeMap;

use crate::history::{Op, OpKind};
use crate::rng::SimRng;
use crate::serve::{Request, Response};

pub(crate) const KEYS: [&[u8]; 3] = [b"cash", b"lamp", b"zinc"];

/// Request timeout in simulation steps.
pub(crate) const REQUEST_TIMEOUT: u64 = 400;

#[derive(Debug)]
pub(crate) struct RawClient {
    me: u64,
    count: u64,
    left: u32,
    pub(crate) current: Option<(u64, usize, Op)>,
    last: BTreeMap<usize, Option<u64>>,
}

#[derive(Debug, Default)]
pub(crate) struct Histories(pub(crate) BTreeMap<usize, Vec<Op>>);

impl RawClient {
    pub(crate) fn new(me: u64, left: u32) -> Self {
        Self {
            me,
            count: 0,
            left,
            current: None,
            last: BTreeMap::new(),
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.left == 0 && self.current.is_none()
    }

    /// Starts the next operation, if any remain.
    pub(crate) fn begin(&mut self, now: u64, rng: &mut SimRng) -> Option<(u64, Request)> {
        if self.left == 0 || self.current.is_some() {
            return None;
        }
        self.count += 1;
        let key = rng.below(KEYS.len() as u64) as usize;
        let value = self.me * 1_000_000 + self.count;
        let was = self.last.get(&key).copied().flatten();
        let act = match rng.below(6) {
            0..=2 => OpKind::Get(None),
            3 | 4 => OpKind::Put(value),
            _ => OpKind::Cas(was, value, true),
        };
        self.start(now, key, act)
    }

    /// Starts a final read of a key.
    pub(crate) fn look(&mut self, now: u64, key: usize) -> Option<(u64, Request)> {
        self.count += 1;
        self.start(now, key, OpKind::Get(None))
    }

    fn start(&mut self, now: u64, key: usize, act: OpKind) -> Option<(u64, Request)> {
        let name = KEYS[key].to_vec();
        let ask = match &act {
            OpKind::Put(v) => Request::Put(name, *v),
            OpKind::Get(_) => Request::Get(name),
            OpKind::Cas(was, v, _) => Request::Cas(name, *was, *v),
        };
        self.current = Some((
            self.count,
            key,
            Op {
                from: now,
                to: None,
                act,
            },
        ));
        Some((self.count, ask))
    }

    /// Handles a response. Returns whether it matched the pending operation.
    pub(crate) fn answer(&mut self, now: u64, op: u64, answer: &Response, all: &mut Histories) -> bool {
        if self.current.as_ref().is_none_or(|(n, ..)| *n != op) {
            return false;
        }
        let Some((_, key, mut done)) = self.current.take() else {
            return false;
        };
        done.to = Some(now);
        match (answer, &mut done.act) {
            (Response::Done, OpKind::Put(v)) => {
                self.last.insert(key, Some(*v));
            }
            (Response::Value(v), OpKind::Get(seen)) => {
                *seen = *v;
                self.last.insert(key, *v);
            }
            (Response::Swapped(did), OpKind::Cas(_, v, ok)) => {
                *ok = *did;
                self.last.insert(key, did.then_some(*v));
            }
            // A rejected operation had no effect.
            _ => return true,
        }
        self.left = self.left.saturating_sub(1);
        all.0.entry(key).or_default().push(done);
        true
    }

    /// Records the pending operation with an unknown outcome if it has timed out.
    pub(crate) fn give_up(&mut self, now: u64, all: &mut Histories) {
        if let Some((_, key, op)) = self.current.take_if(|(_, _, op)| now >= op.from + REQUEST_TIMEOUT) {
            self.left = self.left.saturating_sub(1);
            all.0.entry(key).or_default().push(op);
        }
    }
}
