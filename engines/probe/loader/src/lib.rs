//! Loads eBPF objects, selects the traced processes and reads ring buffers.
