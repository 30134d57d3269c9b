//! The messages of zellij's plugin interface.
