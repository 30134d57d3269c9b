"""Scenarios for outages.py: `stage` runs programs, `incidents` and `healthy` define the workloads."""
