//! The KV and D1 bindings of Workers, on SQLite.
