//! The watcher of a directory tree.

use std::{fs, time::Duration};

use crate::TreeWatcher;

#[test]
fn changes_are_reported_except_in_ignored_and_skipped_paths() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let write = |name: &str, text: &str| {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), text).unwrap();
    };
    for name in [".git/HEAD", "src/a", "out/a", "skipped/a"] {
        write(name, "");
    }
    write(".gitignore", "out\n*.log\n");
    let mut watcher = TreeWatcher::new(&root, true, Box::new(|path| path.ends_with("skipped"))).unwrap();
    assert!(!watcher.is_limit_reached());
    // The kernel queues an event before the call that causes it returns.
    let mut next = || {
        let (mut names, mut has_overflowed) = (Vec::new(), false);
        while let Some(changes) = watcher.wait(Duration::ZERO).unwrap() {
            let relative = changes.paths.iter().map(|path| path.strip_prefix(&root).unwrap());
            names.extend(relative.map(|path| path.display().to_string()));
            has_overflowed |= changes.has_overflowed;
        }
        (names.join(" "), has_overflowed)
    };
    for name in [".git/HEAD", "src/a", "src/a.log", "out/a", "skipped/a", "new/deep/b"] {
        write(name, "x");
    }
    assert_eq!(next(), ("new new/deep/b src/a".into(), false));
    fs::rename(root.join("new"), root.join("moved")).unwrap();
    assert_eq!(next(), ("moved moved/deep/b new".into(), false));
    fs::remove_file(root.join("moved/deep/b")).unwrap();
    assert_eq!(next(), ("moved/deep/b".into(), false));
    write(".gitignore", "src\n");
    assert_eq!(next(), (".gitignore".into(), true));
    write("out/a", "y");
    write("src/a", "y");
    assert_eq!(next(), ("out/a".into(), false));
    fs::remove_dir_all(&root).unwrap();
    assert!((0..100).any(|_| watcher.wait(Duration::ZERO).is_err()));
}
