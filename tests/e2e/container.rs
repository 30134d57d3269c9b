//! `qd container` and its pane.
