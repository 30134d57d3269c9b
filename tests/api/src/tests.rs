use std::fs;

use super::{Snapshot, breaks, snapshot};

const RELEASED: &str = "
    mod inner {
        use std::io;
        #[derive(Clone, Debug)]
        pub struct Options { pub size: u32 }
        pub struct Opaque { pub id: u8, secret: u8 }
        #[non_exhaustive]
        pub enum Open { One }
        pub enum Closed { Plain, Named { a: u8 } }
        pub trait Sink { fn put(&self); fn flush(&self) {} }
        impl Options { pub fn read(text: &str) -> io::Result<Self> { todo!() } fn helper() {} }
    }
    pub use inner::*;
    macro_rules! roles { ($($name:ident),*) => { pub enum Role { $($name,)* } } }
    roles!(Text, Border);
    pub const fn start() {}";

fn of_source(source: &str) -> Snapshot {
    let checkout = tempfile::tempdir().unwrap();
    let package = checkout.path().join("engines/a");
    fs::create_dir_all(package.join("src")).unwrap();
    fs::write(package.join("Cargo.toml"), "[package]\nname = 'qd-a'").unwrap();
    fs::write(package.join("src/lib.rs"), source).unwrap();
    snapshot(checkout.path()).unwrap()
}

fn breaks_of(old: &str, new: &str) -> String {
    assert!(RELEASED.contains(old), "{old}");
    let released = Vec::from_iter(of_source(RELEASED).lines).join("\n");
    breaks(&released, &of_source(&RELEASED.replace(old, new))).join("\n")
}

#[test]
fn each_kind_of_break_is_reported() {
    for (old, new, report) in [
        ("pub const fn start() {}", "", "- qd_a::start: fn()"),
        ("pub const fn", "pub fn", "- qd_a::start: const fn"),
        (
            "pub fn read",
            "pub(crate) fn read",
            "- qd_a::Options::read: fn(&str) -> Result<Options>",
        ),
        ("inner::*", "inner::Options", "- qd_a::Open: enum"),
        (
            "text: &str",
            "text: String",
            "+ qd_a::Options::read: fn(String) -> Result<Options>",
        ),
        ("size: u32", "size: u64", "+ qd_a::Options.size: u64"),
        ("Clone, Debug", "Debug", "- qd_a::Options: impl Clone"),
        (
            "size: u32",
            "size: u32, pub more: u8",
            "+ qd_a::Options: only the fields {more, size}",
        ),
        (
            "size: u32",
            "size: u32, hidden: u8",
            "- qd_a::Options: only the fields {size}",
        ),
        (
            "Plain,",
            "Plain, Other,",
            "+ qd_a::Closed: only the variants {Named, Other, Plain}",
        ),
        (
            "a: u8 }",
            "a: u8, b: u8 }",
            "+ qd_a::Closed::Named: only the fields {a, b}",
        ),
        (
            "pub enum Closed",
            "#[non_exhaustive] pub enum Closed",
            "- qd_a::Closed: only the variants",
        ),
        (
            "Text, Border",
            "Text, Border, Title",
            "+ qd_a::Role: only the variants {Border, Text, Title}",
        ),
        (
            "fn flush(&self) {}",
            "fn flush(&self);",
            "+ qd_a::Sink: requires only {flush, put}",
        ),
    ] {
        let found = breaks_of(old, new);
        assert!(found.contains(report), "`{old}` to `{new}`: {found}");
    }
}

#[test]
fn compatible_changes_pass() {
    for (old, new) in [
        ("{ One }", "{ One, Two }"),
        ("secret: u8", "secret: u8, pub more: u8"),
        ("fn helper() {}", "pub fn added() {}"),
        ("fn flush(&self) {}", "fn flush(&self) {} fn close(&self) {}"),
        (
            "pub fn read(text: &str) -> io::Result<Self>",
            "pub const fn read(mut t: &str,) -> std::io::Result<Options>",
        ),
        ("inner", "moved"),
        (
            "pub struct Options {",
            "pub struct Settings { pub size: u32 } pub type Options = Settings; struct Unused {",
        ),
        (
            "pub const fn start() {}",
            "mod start { pub const fn start() {} } pub use start::start;",
        ),
        (
            "pub const fn start() {}",
            "mod m { pub const fn go() {} } pub use self::m::go as start;",
        ),
    ] {
        assert_eq!(breaks_of(old, new), "", "`{old}` to `{new}`");
    }
}
