"""The tests against real programs. tests/README.md describes the folders."""
