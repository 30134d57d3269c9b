//! The version of the program, which engines report to users and peers.
//!
//! It is the version of the package `quarterdeck`. The libraries have their own, which stays compatible with 0.1.

/// Expands to the version as a string literal, so that `concat!` accepts it.
#[macro_export]
macro_rules! version {
    () => {
        "0.3.0"
    };
}
