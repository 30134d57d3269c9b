//! Tests of discovery on samples and on processes of the tests' own.

mod changes;
mod processes;
mod services;
