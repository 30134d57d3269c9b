//! Evaluates BUCK files into an action graph.
