//! zellij's plugins.
