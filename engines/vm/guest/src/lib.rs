//! Bare-metal guests, as x86-64 ELF images.
//!
//! [`demo`] is a shell on the serial port (`assets/guest/demo.c`). [`test`] runs the test named by `t=NAME` on its
//! command line (`guests/test.c`) and uses the 64-bit Linux boot protocol. [`test_pvh`] is the same with a PVH entry.
//! All return `None` if the C compiler cannot target x86-64.

#[cfg(guests)]
macro_rules! guest {
    ($name:literal) => {
        Some(include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".elf")))
    };
}

#[cfg(not(guests))]
macro_rules! guest {
    ($name:literal) => {
        None
    };
}

/// The shell that `qd vm demo` boots.
pub const fn demo() -> Option<&'static [u8]> {
    guest!("demo")
}

/// The test guest.
pub const fn test() -> Option<&'static [u8]> {
    guest!("test")
}

/// The test guest with a PVH entry.
pub const fn test_pvh() -> Option<&'static [u8]> {
    guest!("test_pvh")
}
