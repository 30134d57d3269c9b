//! Tests of the public interface of `qd-search-live`.

mod cancel;
mod index;
mod live;
mod replace;
mod watcher;
