//! Runs JavaScript Workers on QuickJS.
