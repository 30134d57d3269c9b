//! Elasticsearch and OpenSearch as sources of a view, for commands and panes.

use std::{io, sync::Arc};

use qd_config::LogConfig;
use qd_core::{Filter, TimeContext, follow::follow};
use qd_logs_elasticsearch::{Client, Notice, ReadMode, Selection, StoreReader, Tail};
use qd_logs_view::{LogPipe, View, schema};
use tokio::runtime::Runtime;

/// The part of the filters that a store may apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pushdown {
    /// Nothing, because entries are compared with those of other times.
    Nothing,
    /// Only the time range, because entries that do not match are needed too, or fields are parsed differently.
    Range,
    RangeAndTerms,
}

/// The documents that a command needs from a store.
#[derive(Debug, Clone)]
pub(crate) struct StoreQuery {
    pub(crate) pushdown: Pushdown,
    /// The entries that the command prints.
    pub(crate) printed: qd_logs_view::Selection,
    /// A word that the command looks for, besides its filters.
    pub(crate) word: Option<String>,
}

impl From<Pushdown> for StoreQuery {
    fn from(pushdown: Pushdown) -> Self {
        StoreQuery {
            pushdown,
            printed: qd_logs_view::Selection::default(),
            word: None,
        }
    }
}

impl StoreQuery {
    /// Returns what a store can select for the command and its filters.
    pub(crate) fn selection(&self, filters: &[String], now: &TimeContext) -> Selection {
        let mut selection = selection(filters, self.pushdown, now);
        if let Some(word) = self.word.as_ref().filter(|_| self.pushdown == Pushdown::RangeAndTerms) {
            selection.prefer_word(word);
        }
        selection
    }

    /// Makes the reader of a view's source stop once it has the entries of `--tail`.
    pub(crate) fn limit_download(&self, reader: &mut StoreReader, view: &View, name: &str) {
        let Some(wanted) = self.printed.tail else { return };
        let (view, name) = (view.clone(), name.to_owned());
        // If the count fails, more documents are read.
        let count_matches = move |lines| view.count_entries_in(&name, lines).unwrap_or(0);
        reader.set_tail(Tail::new(wanted as u64, self.printed.before as u64, count_matches));
    }
}

/// Returns whether a user's format may parse a store's lines, whose fields then differ from the server's. `own` is the
/// format of the command or pane.
pub(crate) fn has_user_format(config: &LogConfig, own: Option<&str>) -> bool {
    let mut settings = config.sources.iter().flat_map(|source| &source.settings);
    own.is_some() || !config.formats.is_empty() || settings.any(|(key, _)| key == "format")
}

/// Returns what a store can select for these filters. It ignores those that are not in the shared language.
pub(crate) fn selection(filters: &[String], pushdown: Pushdown, now: &TimeContext) -> Selection {
    if pushdown == Pushdown::Nothing {
        return Selection::everything();
    }
    let (mut selection, schema) = (Selection::default(), schema());
    let texts = filters.iter().filter(|text| qd_logs_condition::program(text).is_none());
    for filter in texts.filter_map(|text| Filter::checked(text, &schema, now).ok()) {
        selection.add_range(&filter);
        if pushdown == Pushdown::RangeAndTerms {
            selection.add_terms(&filter, &schema);
        }
    }
    selection
}

/// Creates the runtime for a store's own thread.
pub(crate) fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// A store that has been added to a view.
pub(crate) struct StoreSource {
    pub(crate) id: u32,
    pub(crate) pipe: Arc<LogPipe>,
    out: io::PipeWriter,
}

impl StoreSource {
    pub(crate) fn add(view: &View, name: &str) -> io::Result<Self> {
        let (lines, out) = io::pipe()?;
        let (id, pipe) = view.add_pipe(name, Box::new(lines)).map_err(io::Error::other)?;
        Ok(StoreSource {
            id,
            pipe: Arc::new(pipe),
            out,
        })
    }

    /// Returns the reader that feeds the source. The source ends when that is dropped.
    pub(crate) fn into_reader(self, client: Client, selection: Selection, mode: ReadMode) -> StoreReader {
        let pipe = self.pipe;
        StoreReader::new(client, selection, mode, self.out, move |notice| match notice {
            Notice::Omission(text) => pipe.add_omission(text),
            Notice::Warning(text) => pipe.add_warning(text),
            Notice::Search(text) => pipe.add_note(&text),
        })
    }
}

/// Runs a reader until it ends or its source is closed, and records a failure in the source.
pub(crate) async fn feed(mut reader: StoreReader, pipe: &LogPipe, mode: ReadMode) {
    let status = pipe.status();
    match pipe.while_open(follow(&mut reader, &status)).await {
        Some(Err(error)) if mode == ReadMode::Follow => pipe.set_ended(error.to_string()),
        Some(Err(error)) => pipe.add_omission(error.to_string()),
        _ => {}
    }
}
