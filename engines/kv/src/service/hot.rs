//! Hot key detection in bounded memory (Misra and Gries, "Finding repeated elements", 1982).

use super::Service;

/// Any key with more than `1/COUNTERS` of the requests is guaranteed to be found.
const COUNTERS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct HotKeys(Vec<(Vec<u8>, u64)>);

impl HotKeys {
    pub(super) fn touch(&mut self, key: &[u8]) {
        if let Some((_, count)) = self.0.iter_mut().find(|(k, _)| k == key) {
            *count += 1;
        } else if self.0.len() < COUNTERS {
            self.0.push((key.to_vec(), 1));
        } else {
            self.0.retain_mut(|(_, count)| {
                *count -= 1;
                *count > 0
            });
        }
    }
}

impl Service {
    /// Takes the hottest stored keys since the last call, each with a lower bound on its count. A request counts for
    /// its first key.
    pub fn take_hot_keys(&self) -> Vec<(Vec<u8>, u64)> {
        std::mem::take(&mut self.0.hot.lock().0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_key_stands_out_among_many() {
        let mut hot = HotKeys::default();
        for n in 0..10_000u32 {
            hot.touch(&if n % 10 == 0 { *b"hot!" } else { n.to_be_bytes() });
        }
        assert!(hot.0.len() <= COUNTERS);
        hot.0.retain(|(_, count)| *count > 1);
        assert!(
            matches!(hot.0.as_slice(), [(key, 650..=1000)] if key == b"hot!"),
            "{hot:?}"
        );
    }
}
