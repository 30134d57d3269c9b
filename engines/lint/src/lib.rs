//! Runs ruff in a child process, and previews, applies and undoes its fixes.
