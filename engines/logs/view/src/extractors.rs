//! The extractors of a view, whose named groups add fields to its entries.

use qd_logs_entry::Extractor;
use qd_logs_entry::internal::{decode, has_matched};

use crate::view::View;

/// The number of blocks that are searched before an extractor counts as unmatched.
const MAX_SAMPLE_BLOCKS: u64 = 16;

impl View {
    /// Returns the extractors in the order in which they are applied.
    pub fn extractors(&self) -> Vec<Extractor> {
        self.shared().settings.extractors()
    }

    /// Replaces the extractors of all files and streams, including later ones. Filters are evaluated again.
    pub fn set_extractors(&self, extractors: Vec<Extractor>) {
        let shared = self.shared();
        let sources = {
            let _edit = shared.edit.lock();
            shared.settings.set_extractors(&extractors);
            shared.sources.all()
        };
        // A source stays locked while its file hangs, and changes of the filters must not wait for that.
        for source in sources.iter() {
            if source.set_extractors(&extractors) {
                shared.refilter(source.id);
            }
        }
        shared.scheduler.wake_workers();
        shared.changed();
    }

    /// Returns a warning for each extractor that matches neither an entry that was parsed so far, nor a sample of 1 MiB.
    pub fn extractor_warnings(&self) -> Vec<String> {
        let (extractors, sources) = (self.extractors(), self.shared().sources.all());
        let unmatched = || extractors.iter().filter(|extractor| !has_matched(extractor));
        let total: u64 = sources.iter().map(|source| source.index().blocks).sum();
        let blocks = sources.iter().flat_map(|source| {
            let index = source.index();
            (index.first_block..index.blocks)
                .rev()
                .map(move |block| (source, block))
        });
        let sample = blocks.step_by(total.div_ceil(MAX_SAMPLE_BLOCKS).max(1) as usize);
        for (source, block) in sample.take_while(|_| unmatched().next().is_some()) {
            // Queries and the index report what cannot be read.
            let Ok(lines) = self.shared().load(source, &source.index(), block) else {
                continue;
            };
            let formats = &lines.profile.formats;
            for line in &lines.list {
                if let Some(format) = formats.get(usize::from(line.format)).or(formats.last()) {
                    format.parse(&decode::text(lines.bytes(line)));
                }
            }
        }
        let scope = if total > MAX_SAMPLE_BLOCKS {
            " that was checked"
        } else {
            ""
        };
        let warning =
            |extractor: &Extractor| format!("nothing was extracted: `{}` matches no line{scope}", extractor.as_str());
        unmatched().filter(|_| total > 0).map(warning).collect()
    }
}
