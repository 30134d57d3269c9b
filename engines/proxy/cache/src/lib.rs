//! A shared HTTP cache (RFC 9111), bounded in bytes.
