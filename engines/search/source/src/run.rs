//! Runs one query over a set of sources.

use std::{sync::Arc, time::Instant};

use crate::{
    haystack::{Scope, Source},
    query::CompiledQuery,
    results::Results,
    token::Token,
    work::{Progress, Work},
};

/// Searches the sources in turn until done or cancelled. `only` optionally lists each source's candidate haystacks.
/// `notify` is called at the first match in each source.
pub fn search(
    compiled: &CompiledQuery,
    sources: &[Arc<dyn Source>],
    only: Option<&[Vec<Vec<u8>>]>,
    token: &Token,
    results: &Results,
    progress: &Progress,
    notify: &(dyn Fn() + Sync),
) {
    if compiled.query.text.is_empty() {
        return;
    }
    let started = Instant::now();
    for (i, source) in sources.iter().enumerate() {
        if !token.is_live() {
            return;
        }
        let Ok(number) = u16::try_from(i) else { return };
        let work = Work::new(compiled, token, results, progress, number, notify).since(started);
        let scope = Scope {
            query: compiled,
            only: only.and_then(|o| o.get(i)).map(Vec::as_slice),
            token,
        };
        source.search(scope, &work);
    }
}
