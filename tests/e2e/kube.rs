//! `qd kube` and its pane.
