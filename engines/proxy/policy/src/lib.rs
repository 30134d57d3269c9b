//! Proxy policies as plain values: no I/O, tasks or clock.
//!
//! Callers pass in the time as a [`Mono`](qd_core::Mono) and randomness as an [`Rng`], so tests are fast and
//! deterministic. [`load::Load`] and [`shed::ConcurrencyLimit`] are thread-safe; types with `&mut self` need a lock.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`ewma`], [`load`] | endpoint cost |
//! | [`balance`], [`ketama`] | load balancing |
//! | [`retry`], [`budget`] | retries |
//! | [`breaker`], [`health`] | circuit breaking and health checks |
//! | [`queue`], [`shed`], [`limit`] | queueing, load shedding and rate limits |
//! | [`class`] | response classification |
//! | [`deadline`] | timeouts |
//! | [`fault`] | fault injection |
//! | [`access`] | access control |

pub mod access;
pub mod balance;
pub mod breaker;
pub mod budget;
pub mod class;
pub mod deadline;
pub mod ewma;
pub mod fault;
pub mod health;
pub mod ketama;
pub mod limit;
pub mod load;
pub mod queue;
pub mod retry;
pub mod rng;
pub mod shed;
mod time;

pub use access::{AccessPolicy, AccessRule, Identity, Peer, Verdict};
pub use balance::{Balancer, Candidate, Strategy};
pub use breaker::{BackoffConfig, Breaker, BreakerConfig, BreakerState, Permit, RateConfig};
pub use budget::{Budget, BudgetConfig};
pub use class::{Class, GrpcCode};
pub use deadline::{Deadline, Timeouts};
pub use ewma::{EwmaConfig, PeakEwma};
pub use fault::{Fault, FaultAction, FaultSet};
pub use health::{Health, HealthConfig};
pub use limit::{Limiter, RateLimit};
pub use load::{Dispatch, Load};
pub use queue::{Queue, QueueConfig, QueueRefusal};
pub use retry::{RetryPolicy, RetryRefusal};
pub use rng::Rng;
pub use shed::ConcurrencyLimit;
