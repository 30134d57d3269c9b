//! Services, log files and details of processes, and signals to them.
