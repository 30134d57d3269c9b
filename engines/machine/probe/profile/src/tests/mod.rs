//! Tests of the call tree, and of sampling programs that the tests compile.

mod sampling;
mod tree;
