//! A viewer engine for log files of any size: line index, formats, merging by time, filters, histograms and SQL.
//!
//! A [`View`] opens sources in place and provides rows around a position, jumps, filters and search. It does no
//! drawing. Two background threads index and filter each file from the tail backwards and publish a [`Snapshot`].
//! Rows can be read before indexing finishes. Memory use is 96 bytes per 64 KiB of log, plus a bounded cache.
//!
//! ```no_run
//! use qd_core::{Severity, TimeContext};
//! use qd_logs_view::{Anchor, FilterKind, Options, Pattern, Target, View, sanitize};
//! # fn main() -> qd_logs_view::Result<()> {
//! // Open; wake the screen's loop whenever something changed.
//! let view = View::open(["/var/log/nginx/access.log", "/var/log/syslog"], Options::default())?;
//! let _guard = view.published().on_change(std::sync::Arc::new(|| { /* write to the loop's eventfd */ }));
//!
//! // Draw: the last screen, following. Keep the position of the top row to stay there instead.
//! let screen = view.rows(Anchor::End, 50, 0)?;
//! for row in &screen.rows {
//!     for piece in sanitize(&row.text()) { /* piece.text is safe to print, piece.style is how it was coloured */ }
//! }
//! let snapshot = view.snapshot();
//! let _title = format!("{} of {} lines, {:.0} % indexed", snapshot.rows, snapshot.lines, snapshot.progress * 100.0);
//!
//! // Scroll: positions stay valid while indexing runs, filters change and files grow.
//! if let Some(top) = screen.rows.first() {
//!     let up = view.step(top.pos, -50)?;
//!     let _page = up.map(|pos| view.rows(Anchor::At(pos), 0, 50));
//! }
//!
//! // Filter: counts appear in `snapshot.filters`; the screen works at once. `Screen::pending` means: draw again when woken.
//! let now = TimeContext::local(qd_core::Timestamp(0));
//! let id = view.filter(FilterKind::Out, "path:/healthz", &now)?;
//! view.enable_filter(id, false)?;
//! view.set_level(Some(Severity::Warn));
//!
//! // Jump.
//! let _noon = view.at_time(qd_core::Timestamp(1_793_534_400_000_000_000))?;
//! let _half = view.at_share(0.5)?;
//! let job = view.find(Target::Level(Severity::Error), Anchor::Start, true)?; // poll it when woken; dropping it cancels
//! let _found = job.poll();
//!
//! // Search: hits are counted in `snapshot.search`, `Target::Hit` jumps, `Pattern::spans` highlights.
//! view.search(Some(Pattern::literal("timeout")?));
//!
//! // Histogram: estimated from block summaries, or counted exactly by a job.
//! let _bars = view.histogram(None, 80)?;
//! # Ok(())
//! # }
//! ```
//!
//! See also [`Marks`] (bookmarks, tags, comments, kept in a state directory), [`columns`] of a sample, [`pretty`] and
//! [`relative`] for reading, [`View::export`], and headless [`View::aggregate`] and [`View::sql`].
//! Lines are parsed by `qd-logs-entry`. Its [`Scanner`] reads entries from text in memory, without a view.

mod block;
mod context_secrets;
mod copy;
mod decoding;
mod directory;
mod encode;
mod entry_counts;
mod entry_rows;
mod entry_walk;
mod explain;
mod export;
mod extractors;
mod filter;
mod find;
mod follow;
mod growing;
mod histogram;
mod holes;
mod hung;
mod index;
mod journal;
mod live;
mod long_entry;
mod marks;
mod mask;
mod notices;
mod observed;
mod order;
mod origin;
mod pretty;
mod program;
mod query;
mod read_limit;
mod redaction;
pub mod remote;
mod reorder;
mod repeats;
mod request;
mod retention;
mod rotated_files;
mod rotation;
mod row;
mod sample;
mod sanitize;
mod screen;
mod segment;
mod select;
mod shared;
mod source;
mod source_list;
mod split;
mod spool;
mod sql;
mod store;
mod stream;
mod tail;
mod tail_only;
mod truncation;
mod view;
mod walk;
mod work;

pub use encode::EntryEncoder;
pub use entry_counts::EntryCounts;
pub use entry_rows::{EntryJoiner, EntryRows};
pub use explain::{TermCount, TermCounts};
pub use export::ExportFormat;
pub use filter::{FilterKind, FilterState, MAX_FILTERS, PreviewState, SavedFilters, from_filter, language, schema};
pub use find::{Job, Pattern, Target};
pub use follow::{FollowProgress, Follower};
pub use histogram::{Histogram, MAX_BUCKETS};
pub use marks::{MAX_MARKS, Mark, MarkKey, Marks};
pub use observed::{FilterProblem, ObservedFilter};
pub use pretty::{Column, MAX_PRETTY, columns, pretty, relative};
pub use program::{LogPipe, is_location};
pub use qd_logs_entry::{
    DateOrder, Entry, Error, Extractor, Field, FieldValue, Format, Parsed, Result, ScannedEntry, Scanner, WrittenTime,
    field_json, value_json,
};
pub use qd_logs_entry::{OpenTraces, REQUEST_FIELDS, RecordConverter, SourceRule};
pub use query::{Aggregate, MAX_GROUPS, Table, group_text};
pub use read_limit::limit_reads_on_this_thread;
pub use repeats::RepeatCount;
pub use request::RequestIds;
pub use rotated_files::{RotationExtent, RotationLister};
pub use row::{LineNumber, Pos, Predicate, Row, Screen, SharedPredicate, Span};
pub use sanitize::{Colour, Style, StyledText, TAB, plain, sanitize};
pub use screen::{Anchor, MAX_ROWS};
pub use select::{EntryVisitor, SelectedEntry, Selection};
pub use split::MAX_LINE;
pub use sql::SqlLimits;
pub use store::copy_as_lines;
pub use stream::{Scope, parallel::query_threads};
pub use tail::{LogEnds, Tail};
pub use view::{Live, MAX_SOURCES, Options, SearchState, Snapshot, SourceState, View};
