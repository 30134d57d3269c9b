//! Taint flags, modules and Rust support.

use qd_kernel::{KernelStatus, Taint};

use crate::{DEBIAN, fold};

#[test]
fn taint_is_written_in_words() {
    assert_eq!(Taint(0).to_string(), "not tainted");
    assert_eq!(
        Taint(12801).to_string(),
        "proprietary module (P), earlier warning (W), out-of-tree module (O), unsigned module (E)"
    );
    assert_eq!(Taint::from_letters("G        W  O"), Taint(1 << 9 | 1 << 12));
    assert_eq!(Taint(1 << 30).letters(), "?");
}

#[test]
fn a_machine_is_read_from_proc_and_boot() {
    let root = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let languages = |status: &KernelStatus| Vec::from_iter(status.modules.iter().flatten().map(|m| m.language()));
    assert_eq!(KernelStatus::read(root.path()), KernelStatus::default());

    write("proc/sys/kernel/osrelease", "7.0.0\n");
    write(
        "proc/modules",
        "phy 4096 0 - Live 0x0 (OE)\nlib 8192 2 phy,[permanent], Live 0x0\n",
    );
    let hidden = KernelStatus::read(root.path());
    assert_eq!(
        (languages(&hidden), hidden.has_rust, hidden.rust_symbols),
        (vec![None, None], None, None)
    );

    write(
        "proc/kallsyms",
        "0 T _RNvCs1_6kernel4init\n0 t _RNvCs1_3phy5probe\t[phy]\n0 t _Reset\t[lib]\n0 u _RNvCs1_6kernel4init\t[lib]\n",
    );
    write(
        "boot/config-7.0.0",
        "CONFIG_RUSTC_VERSION_TEXT=\"rustc 1.85\"\nCONFIG_RUST_IS_AVAILABLE=y\nCONFIG_RUST=y\n",
    );
    let mut status = KernelStatus::read(root.path());
    assert_eq!(
        (status.rust_symbols, status.rust_compiler.as_deref()),
        (Some(2), Some("rustc 1.85"))
    );
    assert_eq!(status.rust_evidence.as_deref(), Some("/boot/config-7.0.0"));

    write("proc/sys/kernel/tainted", "512\n");
    status.refresh(root.path());
    assert_eq!(
        (languages(&status), status.taint),
        (vec![Some("C"), Some("Rust")], Some(Taint(512)))
    );
    let modules = status.modules.unwrap();
    assert_eq!(
        (modules[0].size, modules[0].used_by.clone()),
        (Some(8192), Some(vec!["phy".to_owned()]))
    );
    assert_eq!(modules[1].taint.unwrap().letters(), "OE");
}

#[test]
fn a_log_reveals_only_its_own_kernel() {
    let mut status = KernelStatus::default();
    fold(DEBIAN).iter().for_each(|entry| status.observe(entry));
    assert_eq!((status.has_rust, status.rust_symbols), (Some(true), None));
    assert_eq!(status.taint.unwrap().letters(), "DWOE");
    let driver = status
        .modules
        .iter()
        .flatten()
        .find(|module| module.name == "qt2025")
        .unwrap();
    assert_eq!((driver.is_rust, driver.size), (None, None));

    status.observe(&fold("Linux version 6.1.0 (builder@host)")[0]);
    assert_eq!(
        (status.release.as_deref(), status.taint, status.modules),
        (Some("6.1.0"), None, None)
    );
}
