//! The kernel's recent messages about failing hardware, file systems and full tables.

use std::{collections::BTreeMap, time::Duration};

use qd_core::Timestamp;
use qd_host_model::evidence::KernelError;
use qd_kernel::{Failure, KmsgEvent, KmsgReader};

const MAX_AGE: Duration = Duration::from_secs(600);
const MAX_RECORDS_PER_TICK: usize = 10_000;
const MAX_SUBJECTS: usize = 16;

pub(super) struct KernelLog {
    /// The sampler reports an unreadable log.
    reader: Option<KmsgReader>,
    errors: BTreeMap<String, KernelError>,
}

impl Default for KernelLog {
    fn default() -> Self {
        Self {
            reader: KmsgReader::open().ok(),
            errors: BTreeMap::new(),
        }
    }
}

impl KernelLog {
    pub(super) fn read(&mut self, now: Timestamp) -> Vec<KernelError> {
        self.errors.retain(|_, error| now.since(error.last) < MAX_AGE);
        for event in std::iter::from_fn(|| self.reader.as_mut()?.read().ok()?).take(MAX_RECORDS_PER_TICK) {
            if let KmsgEvent::Record(record) = event
                && record.is_from_kernel()
                && now.since(record.time) < MAX_AGE
                && let Some(Failure { subject, severity, .. }) = Failure::classify(&record.text)
                && (self.errors.len() < MAX_SUBJECTS || self.errors.contains_key(&subject))
            {
                let known = self.errors.entry(subject.clone());
                let error = known.or_insert_with(|| KernelError {
                    subject,
                    since: record.time,
                    ..KernelError::default()
                });
                (error.last, error.count) = (record.time, error.count + 1);
                if severity > error.severity {
                    (error.severity, error.message) = (severity, record.text.to_string());
                }
            }
        }
        self.errors.values().cloned().collect()
    }
}
