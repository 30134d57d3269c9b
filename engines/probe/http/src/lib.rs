//! Passive HTTP/1: flows from the reads and writes of a running process.
