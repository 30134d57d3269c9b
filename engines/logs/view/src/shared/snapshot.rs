//! Builds a [`Snapshot`] from all parts of a view. This runs under the publish lock, so it must not take a source's
//! `work` lock or any earlier one.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use qd_logs_entry::internal::{NONE, Profile};

use super::Shared;
use crate::filter::PreviewState;
use crate::view::{SearchState, Snapshot, SourceState};

impl Shared {
    pub(super) fn build_snapshot(&self) -> Snapshot {
        let set = self.filters.set();
        let mut snapshot = Snapshot {
            indexed: !self.has_closed_archives() && !self.is_opening_rotations(),
            skipped: self.publisher.skipped(),
            ..Snapshot::default()
        };
        let (mut known, mut all) = (0, 0);
        let mut evaluated = true;
        let preview = self.filters.preview();
        let mut previewed = true;
        let programs = self.programs.all();
        let mut mixed_zones = crate::notices::mixed_zones(&self.sources.load());
        for source in self.sources.load().iter() {
            let index = source.index();
            let program = programs.iter().find(|(id, _)| *id == source.id).map(|(_, p)| p);
            // A program's output may never end, so it counts as complete once what has arrived is indexed.
            let complete = index.complete() && (program.is_some() || !index.is_unpacking);
            snapshot.lines += index.lines;
            snapshot.indexed &= complete;
            known += index.known;
            all += index.chunks.len();
            let times = index
                .chunks
                .iter()
                .flatten()
                .flat_map(|c| [c.blocks.first(), c.blocks.last()])
                .flatten();
            let mut span: Option<(i64, i64)> = None;
            for block in times.filter(|b| b.max != NONE) {
                let (low, high) = span.unwrap_or((block.min, block.max));
                span = Some((low.min(block.min), high.max(block.max)));
            }
            if !set.open() {
                for (n, of) in index.chunks.iter().enumerate() {
                    evaluated &= of.as_ref().is_some_and(|of| set.masks.get(source.id, n, of).is_some());
                }
            }
            if let Some(preview) = &preview {
                let known = |(n, of): (usize, &Arc<_>)| preview.set.masks.get(source.id, n, of).is_some();
                let mut chunks = index.chunks.iter().enumerate();
                previewed &= chunks.all(|(n, of)| of.as_ref().is_some_and(|of| known((n, of))));
            }
            let profile = index.profile.clone().unwrap_or_else(Profile::plain);
            let (mut omissions, mut warnings) = (source.omissions(&index), profile.warnings.clone());
            match source.decoding_fault() {
                Some(fault) if fault.is_omission() => omissions.push(fault.to_string()),
                Some(fault) => warnings.push(fault.to_string()),
                None => {}
            }
            if let Some(program) = program {
                omissions.extend(program.omission.lock().clone());
                omissions.extend_from_slice(&program.reported_omissions.lock());
                warnings.extend_from_slice(&program.warnings.lock());
            }
            warnings.extend(source.host_zone().and_then(|host| host.warning));
            warnings.extend(crate::notices::pipe_order(source).filter(|_| self.sources.load().len() == 1));
            warnings.extend(mixed_zones.take_if(|(id, _)| *id == source.id).map(|(_, text)| text));
            let mut notes = [&warnings[..], &source.notes.lock(), &omissions].concat();
            notes.extend(program.map(|p| p.stderr_lines()).unwrap_or_default());
            snapshot.sources.push(SourceState {
                id: source.id,
                name: source.name.clone(),
                formats: profile.names.clone(),
                has_times: index.profile.is_none() || profile.missing.is_some(),
                warnings,
                omissions,
                lines: index.lines,
                span: span.and_then(|(low, high)| Some((source.timestamp(low)?, source.timestamp(high)?))),
                len: index.len,
                complete,
                rotated: source.rotated.load(Ordering::Relaxed),
                dropped: index.dropped,
                clock: source.offset(),
                ended: program.and_then(|p| p.ended()),
                notes,
            });
        }
        snapshot.progress = if all == 0 { 1.0 } else { known as f64 / all as f64 };
        snapshot.rows = if set.open() {
            snapshot.lines
        } else {
            set.masks.matched()
        };
        snapshot.filtered = snapshot.indexed && evaluated;
        snapshot.filters = set.states();
        snapshot.preview = preview.map(|preview| PreviewState {
            id: preview.matcher.id,
            kind: preview.kind,
            text: preview.matcher.text.clone(),
            matched: preview.matcher.masks.matched(),
            evaluated: preview.matcher.masks.evaluated(),
            rows: preview.set.masks.matched(),
            done: snapshot.indexed && previewed,
        });
        snapshot.level = set.level.as_ref().map(|(level, _)| *level);
        snapshot.search = self.filters.search().map(|matcher| SearchState {
            text: matcher.text.clone(),
            hits: matcher.masks.matched(),
            evaluated: matcher.masks.evaluated(),
        });
        snapshot
    }
}
