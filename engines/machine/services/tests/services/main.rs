//! Services in invented samples, and their settings under a replaced root.

#![allow(clippy::unwrap_used, clippy::panic)]

mod facts;
mod grouping;
mod machine;
mod names;
mod settings;
