//! The host engine: samples, findings and their history.
