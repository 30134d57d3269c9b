//! Loads a Workers project, runs it and reloads it on change.
