//! Deserializes JSON as Go programs write it.

use serde::{Deserialize, Deserializer};

/// Reads null as the default, as Go does. Aggregated API servers send it for empty fields.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Option::<T>::deserialize(input).map(Option::unwrap_or_default)
}
