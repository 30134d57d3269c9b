//! The action graph, its content-addressed cache and its executor.
