//! `qd pod` and its pane.
