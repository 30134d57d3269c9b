use std::path::Path;

use crate::Root;

use crate::tests::tree;

#[test]
fn only_the_entries_of_the_replacement_are_replaced() {
    let tree = tree(&[("proc/loadavg", "7.00"), ("proc/pressure/io", "x"), ("var/log/a", "")]);
    let root = Root::replaced_by(tree.path());
    assert_eq!(root.path("/var/log/syslog"), tree.path().join("var/log/syslog"));
    for path in ["/var/lib/a", "/var", "/proc/../etc", "var/log"] {
        assert_eq!(root.path(path), Path::new(path));
    }
    let proc = root.open("/proc");
    assert_eq!(proc.text("loadavg").unwrap(), "7.00");
    assert!(proc.text("pressure/cpu").is_err());
    assert!(proc.text("meminfo").unwrap().contains("MemTotal"));
    assert!(proc.is_procfs() && !proc.numbered_entries(".", 1).unwrap().is_empty());
}
