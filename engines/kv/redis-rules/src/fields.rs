//! The named values in a server's replies.

use std::collections::BTreeMap;

/// Named values, such as those of `INFO` or of one line of `CLIENT LIST`. Names are case-sensitive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields(pub BTreeMap<String, String>);

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Fields {
    fn from_iter<T: IntoIterator<Item = (K, V)>>(pairs: T) -> Self {
        Self(
            pairs
                .into_iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }
}

impl Fields {
    /// Parses lines of `name:value`.
    pub fn from_info(text: &str) -> Self {
        text.lines().filter_map(|line| line.split_once(':')).collect()
    }

    /// Parses `a=1,b=2`, with any separator in place of the comma.
    pub fn from_list(text: &str, separator: char) -> Self {
        text.split(separator)
            .filter_map(|entry| entry.split_once('='))
            .collect()
    }

    /// Returns a value, or an empty text.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Returns a value unless it is missing or empty.
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).filter(|value| !value.is_empty()).cloned()
    }

    /// Returns a whole number unless it is negative, which Redis uses for "none".
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name).parse().ok()
    }

    /// Returns a number from a value that is a list, such as `calls` in `cmdstat_get:calls=1,usec=2`.
    pub(crate) fn inner_number(&self, name: &str, inner: &str) -> Option<u64> {
        Self::from_list(self.text(name), ',').number(inner)
    }

    /// Returns the rest of each name that has this prefix.
    pub fn names_after<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let names = self.0.range(prefix.to_owned()..).map(|(name, _)| name);
        names.map_while(move |name| name.strip_prefix(prefix))
    }

    /// Returns the lists under numbered names, such as `db0` and `db3`.
    pub fn numbered(&self, prefix: &str) -> Vec<(u32, Self)> {
        let entries = self.0.range(format!("{prefix}0")..format!("{prefix}:"));
        let parse = |(name, list): (&String, &String)| {
            Some((name.strip_prefix(prefix)?.parse().ok()?, Self::from_list(list, ',')))
        };
        entries.filter_map(parse).collect()
    }

    /// Returns the increases of `keyspace_hits` and `keyspace_misses` since an earlier `INFO`, each with its name.
    pub fn lookups_since(&self, earlier: &Self) -> [(&'static str, u64); 2] {
        ["keyspace_hits", "keyspace_misses"].map(|name| {
            let counts = self.number(name).zip(earlier.number(name));
            (name, counts.map_or(0, |(after, before)| after.saturating_sub(before)))
        })
    }

    /// Returns whether Sentinel's description of a node has a flag, such as `s_down`.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.text("flags").split(',').any(|listed| listed == flag)
    }

    /// Returns whether this is the `INFO` of a Sentinel.
    pub fn is_sentinel(&self) -> bool {
        [self.text("redis_mode"), self.text("server_mode")].contains(&"sentinel")
    }
}
