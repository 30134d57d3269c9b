//! Statistics of log entries, computed in one pass over a view and in bounded memory.
//!
//! [`Stats::collect`] answers a [`StatsQuery`]. Its result can be serialized, and merged with those of other hosts.
//! [`Stats::report`] then returns counts, rates and percentiles, in which every estimate is marked.

mod collect;
mod compare;
mod distribution;
mod exact_term;
mod field_name;
mod overview;
mod report;
mod stats;
mod summary;
mod table;
mod term;
mod timeline;
mod value_counter;

pub use compare::{Comparison, Finding, Verdict};
pub use distribution::{Distribution, Estimate};
pub use exact_term::exact_filter_term;
pub use overview::{FieldSummary, Overview, ValueKind};
pub use report::{Metrics, Percentiles, Report, ReportRow, SortBy, empty_buckets};
pub use stats::{PATTERN, QueryError, Stats, StatsQuery};
pub use summary::Dimension;
pub use table::ReportTable;
pub use term::filter_term;

type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;
