//! The sampling CPU profiler and its call tree.
