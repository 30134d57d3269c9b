//! `qd image`.
