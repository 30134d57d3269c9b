use std::{fs, os::unix::fs::PermissionsExt};

use crate::{
    RootDirectory,
    access::{Access, Credentials},
};

use crate::tests::tree;

#[test]
fn the_first_component_that_refuses_is_named() {
    let tree = tree(&[("srv/conf/shop.ini", "")]);
    let set_mode = |path, mode| fs::set_permissions(tree.path().join(path), fs::Permissions::from_mode(mode)).unwrap();
    for (path, mode) in [
        ("", 0o755),
        ("srv", 0o755),
        ("srv/conf", 0o750),
        ("srv/conf/shop.ini", 0o604),
    ] {
        set_mode(path, mode);
    }
    let root = RootDirectory::open(tree.path()).unwrap();
    let denial = |access| {
        let denial = root.denial("/srv/conf/shop.ini", &Credentials::new(54321, vec![]), access)?;
        Some((denial.component.display().to_string(), denial.access))
    };
    assert_eq!(denial(Access::Read), Some(("/srv/conf".into(), Access::Execute)));
    set_mode("srv/conf", 0o751);
    assert_eq!(denial(Access::Read), None);
    assert_eq!(
        denial(Access::Write),
        Some(("/srv/conf/shop.ini".into(), Access::Write))
    );
}

#[test]
fn a_user_has_the_groups_that_list_it() {
    let groups = "adm:x:4:syslog,shop\nweb:x:33:shopper\n";
    let tree = tree(&[("etc/passwd", "shop:x:900:901::/:/bin/sh\n"), ("etc/group", groups)]);
    let root = RootDirectory::open(tree.path()).unwrap();
    assert_eq!(root.credentials_of("shop"), Some(Credentials::new(900, vec![4, 901])));
    assert_eq!(root.credentials_of("nobody"), None);
    assert_eq!([root.user_name(900), root.group_name(5)], ["shop", "5"]);
}
