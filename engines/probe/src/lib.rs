//! eBPF probes of system calls and kernel events, and the engine that runs them in a child process.
