use std::{
    io::{ErrorKind, Read},
    os::unix::fs::symlink,
    process::{Command, Stdio},
};

use crate::{PinnedProcess, ProcessDir, Root};

use crate::tests::tree;

#[test]
fn a_process_is_read_from_a_fake_tree() {
    let status = "Uid:\t1\t2\t3\t4\nGid:\t5\t6\t7\t8\nGroups:\t9 10 \nCapEff:\t0000000000000004\n";
    let tree = tree(&[
        ("proc/7/environ", "PORTS=1\0PORT=80\0"),
        ("proc/7/status", status),
        ("proc/7/ns/.keep", ""),
        ("proc/7/root/srv/v2/app.conf", "listen 80"),
    ]);
    for (target, link) in [("/srv", "cwd"), ("net:[42]", "ns/net"), ("/srv/v2", "root/srv/current")] {
        symlink(target, tree.path().join("proc/7").join(link)).unwrap();
    }
    let process = Root::replaced_by(tree.path()).process(7);
    assert_eq!(process.variable("PORT").unwrap(), "80");
    assert_eq!(process.cwd().unwrap(), "/srv");
    assert_eq!([process.namespace("net"), process.namespace("mnt")], [Some(42), None]);
    let user = process.credentials().unwrap();
    assert_eq!((user.uid, user.groups, user.capabilities), (4, vec![9, 10, 8], 4));
    assert_eq!(process.read_file("/srv/current/app.conf", 9).unwrap(), b"listen 80");
    let error = process.read_file("/srv/v2/app.conf", 8).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::FileTooLarge);
}

#[test]
fn a_later_process_with_the_same_pid_is_not_opened() {
    let mut id = PinnedProcess::from_pid(std::process::id()).unwrap().id;
    assert_eq!(PinnedProcess::open(id).unwrap().cwd(), ProcessDir::own().cwd());
    id.start_ticks += 1;
    assert!(PinnedProcess::open(id).is_err());
}

#[test]
fn descriptors_are_listed_up_to_the_limit() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().canonicalize().unwrap().display().to_string();
    let script = r#"for n in {3..400}; do eval "exec $n>>\"\$0\""; done; echo; read"#;
    let mut child = Command::new("bash")
        .args(["-c", script, &path])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let found = ProcessDir::new(child.id()).descriptors(256).unwrap();
    child.wait().unwrap();
    let expected: Vec<_> = (3..256).map(|descriptor| (descriptor, path.clone())).collect();
    assert_eq!(found[3..], expected);
    assert!(found[1].1.starts_with("pipe:"), "{found:?}");
    let error = ProcessDir::new(u32::MAX).descriptors(256).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
}
