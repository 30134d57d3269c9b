//! The types that earlier remote-write requests have declared.
//!
//! Prometheus sends metadata once a minute, in requests that have no samples.

use std::collections::HashMap;

use super::proto::MetricType;

/// The memory of one generation, which holds about 80,000 usual names.
const MAX_GENERATION_BYTES: usize = 8 << 20;
const ENTRY_OVERHEAD: usize = 64;

/// The latest type of each family. When it is full, it forgets those that were declared longest ago.
#[derive(Debug, Default)]
pub(crate) struct TypeCache {
    current: HashMap<String, MetricType>,
    current_bytes: usize,
    previous: HashMap<String, MetricType>,
}

impl TypeCache {
    pub(crate) fn insert(&mut self, family: &str, declared: MetricType) {
        if let Some(known) = self.current.get_mut(family) {
            *known = declared;
            return;
        }
        let bytes = ENTRY_OVERHEAD + family.len();
        if self.current_bytes + bytes > MAX_GENERATION_BYTES {
            self.previous = std::mem::take(&mut self.current);
            self.current_bytes = 0;
        }
        self.current.insert(family.to_owned(), declared);
        self.current_bytes += bytes;
    }

    fn get(&self, family: &str) -> Option<MetricType> {
        self.current.get(family).or_else(|| self.previous.get(family)).copied()
    }

    /// Returns whether a series is a counter, or a cumulative part of a histogram or summary.
    pub(crate) fn is_counter(&self, name: &str) -> bool {
        if let Some(declared) = self.get(name) {
            return declared == MetricType::Counter;
        }
        let Some((family, suffix)) = name.rsplit_once('_') else {
            return false;
        };
        matches!(
            (self.get(family), suffix),
            (Some(MetricType::Counter), "total")
                | (Some(MetricType::Histogram), "bucket" | "count" | "sum")
                | (Some(MetricType::Summary), "count" | "sum")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_forgets_the_oldest_declarations() {
        let mut cache = TypeCache::default();
        cache.insert("old", MetricType::Counter);
        for number in 0..20 {
            cache.insert(&format!("{}{number}", "x".repeat(1 << 20)), MetricType::Gauge);
            cache.insert("repeated", MetricType::Counter);
        }
        assert!(cache.is_counter("repeated") && !cache.is_counter("old"));
        let names = cache.current.keys().chain(cache.previous.keys());
        assert!(names.map(String::len).sum::<usize>() <= 2 * MAX_GENERATION_BYTES);
    }
}
