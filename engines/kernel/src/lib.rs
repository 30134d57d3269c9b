//! The kernel log with folded reports, taint flags and modules.
