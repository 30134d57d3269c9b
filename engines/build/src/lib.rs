//! Finds a project, builds it, and rebuilds it on change.
