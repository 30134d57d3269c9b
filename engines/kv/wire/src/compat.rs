//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `MethodStats`")]
pub type Calls = crate::MethodStats;
#[deprecated(note = "renamed to `ProcessMetrics`")]
pub type Measures = crate::metrics::ProcessMetrics;
#[deprecated(note = "renamed to `LatencySummary`")]
pub type Spread = crate::metrics::LatencySummary;
#[deprecated(note = "renamed to `CONNECT_ERROR_PREFIX`")]
pub const UNREACHED: &str = crate::dial::CONNECT_ERROR_PREFIX;
