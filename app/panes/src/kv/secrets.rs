//! Names the values that the recorder must mask. On the screen, a value is not always next to its key.

use qd_kv_view::VersionKind;

use super::{KvPane, rows::What, value};

/// Returns whether a key is named like a secret, or lies in a directory of secrets.
fn is_secret(key: &[u8]) -> bool {
    qd_redact::is_secret_path(&String::from_utf8_lossy(key))
}

impl KvPane {
    /// Returns the values of secret keys in the forms in which they are drawn.
    pub(super) fn secret_values(&self) -> Vec<String> {
        let listed = self.rows.iter().filter_map(|row| match &row.what {
            What::Key(entry) => Some(&**entry),
            _ => None,
        });
        let watched = self
            .live
            .iter()
            .flat_map(|live| &live.changes)
            .filter_map(|change| change.now.as_ref());
        let mut values: Vec<_> = listed
            .chain(watched)
            .filter(|entry| is_secret(&entry.key))
            .map(|entry| value::glance(&entry.value))
            .collect();
        if let (Some(detail), Some(What::Key(selected))) = (self.detail, self.what())
            && is_secret(&selected.key)
        {
            values.extend(
                self.opened
                    .entry
                    .iter()
                    .flat_map(|entry| value::lay_out(&entry.value, detail.kind).lines),
            );
            values.extend(
                self.opened
                    .history
                    .iter()
                    .flatten()
                    .filter_map(|version| match &version.kind {
                        VersionKind::Put(value) => Some(value::glance(value)),
                        _ => None,
                    }),
            );
        }
        values
    }
}
