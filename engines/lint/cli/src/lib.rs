//! ruff's command line, with writes that cannot truncate a source file.
