//! The integration tests of `qd-frame`.

mod economy;
mod emulators;
