//! Tests of the scenes that a series of samples gives.
