//! Tests replacement: preserved metadata, skipped files and crash recovery.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    Files, Generations, Progress, Query, Results, Source,
    replace::{Plan, Replacer},
    run,
};

fn plan(root: &Path, text: &str, regex: bool, template: &str) -> Plan {
    let query = Query {
        text: text.into(),
        regex,
        ..Query::default()
    };
    let compiled = query.compile().unwrap();
    let sources: Vec<Arc<dyn Source>> = vec![Arc::new(Files::new(root))];
    let (results, progress) = (Results::default(), Progress::default());
    let token = Generations::default().begin();
    run::search(&compiled, &sources, None, &token, &results, &progress, &|| {});
    results.settle();
    Plan::make(&results, &sources, &compiled, template).unwrap()
}

fn names(list: &[PathBuf]) -> Vec<String> {
    let mut out: Vec<String> = list
        .iter()
        .map(|p| p.file_name().unwrap().to_string_lossy().into_owned())
        .collect();
    out.sort();
    out
}

#[test]
fn a_file_keeps_what_belongs_to_it() {
    let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let path = dir.path().join("f");
    fs::write(&path, "old one\r\nkeep\nold two").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o4751)).unwrap();
    let attribute = rustix::fs::setxattr(&path, "user.note", b"mine", rustix::fs::XattrFlags::empty()).is_ok();
    let before = fs::metadata(&path).unwrap();
    let p = plan(dir.path(), "old (one|two)", true, "new $1");
    let done = Replacer::new(state.path()).apply(&p, &BTreeSet::new()).unwrap();
    assert_eq!((done.done.len(), done.refused.len()), (1, 0), "{done:?}");
    assert_eq!(fs::read(&path).unwrap(), b"new one\r\nkeep\nnew two");
    let after = fs::metadata(&path).unwrap();
    assert_eq!(
        (after.mode(), after.uid(), after.gid()),
        (before.mode(), before.uid(), before.gid())
    );
    if attribute {
        let mut buf = [0; 16];
        let n = rustix::fs::getxattr(&path, "user.note", &mut buf[..]).unwrap();
        assert_eq!(&buf[..n], b"mine");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    Replacer::new(state.path()).undo().unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"old one\r\nkeep\nold two");
    assert_eq!(fs::metadata(&path).unwrap().mode(), before.mode());
}

#[test]
fn a_file_does_not_gain_the_default_acl_of_its_directory() {
    let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let path = dir.path().join("f");
    fs::write(&path, "old").unwrap();
    // The version, then read and write access for the owner, user 99, the group, the mask and others.
    let entries = [1, 2, 4, 16, 32].map(|tag| [tag, 0, 6, 0, 99, 0, 0, 0]);
    let acl = [&[2, 0, 0, 0], entries.as_flattened()].concat();
    let flags = rustix::fs::XattrFlags::empty();
    if let Err(error) = rustix::fs::setxattr(dir.path(), "system.posix_acl_default", &acl, flags) {
        return qd_test_support::skip(format!("cannot set an ACL: {error}"));
    }
    let plan = plan(dir.path(), "old", false, "new");
    Replacer::new(state.path()).apply(&plan, &BTreeSet::new()).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"new");
    let found = rustix::fs::getxattr(&path, "system.posix_acl_access", &mut [0; 64][..]);
    assert_eq!(found, Err(rustix::io::Errno::NODATA));
}

#[test]
fn what_has_changed_since_the_preview_is_refused() {
    let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let put = |n: &str, t: &str| fs::write(dir.path().join(n), t).unwrap();
    for n in ["a", "b", "c", "d", "e"] {
        put(n, "old\n");
    }
    fs::hard_link(dir.path().join("e"), dir.path().join("e2")).unwrap();
    let p = plan(dir.path(), "old", false, "new");
    put("b", "old, and more\n");
    fs::remove_file(dir.path().join("c")).unwrap();
    // The same text in another file of the same name.
    put("d2", "old\n");
    fs::rename(dir.path().join("d2"), dir.path().join("d")).unwrap();
    let work = Replacer::new(state.path());
    let r = work.apply(&p, &BTreeSet::new()).unwrap();
    assert_eq!(names(&r.done), ["a"]);
    let refused: Vec<PathBuf> = r.refused.iter().map(|(p, _)| p.clone()).collect();
    assert_eq!(names(&refused), ["b", "c", "d", "e", "e2"]);
    assert_eq!(fs::read_to_string(dir.path().join("b")).unwrap(), "old, and more\n");
    // A file edited after the replacement is not undone, and the undo can be retried.
    put("a", "new and edited\n");
    let r = work.undo().unwrap();
    assert_eq!(
        (r.done.len(), names(&[r.refused[0].0.clone()])),
        (0, vec!["a".to_owned()])
    );
    put("a", "new\n");
    assert_eq!(names(&work.undo().unwrap().done), ["a"]);
    assert!(work.undo().is_err());
}

#[test]
fn undo_goes_back_past_edited_files_and_damaged_journals() {
    let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (replacer, path) = (Replacer::new(state.path()), |name: &str| dir.path().join(name));
    for name in ["a", "b", "c", "d"] {
        fs::write(path(name), format!("old-{name}\n")).unwrap();
        let plan = plan(dir.path(), &format!("old-{name}"), false, "new");
        replacer.apply(&plan, &BTreeSet::new()).unwrap();
    }
    fs::write(path("b"), "edited\n").unwrap();
    fs::remove_file(path("c")).unwrap();
    let journals = fs::read_dir(state.path().join("replaced")).unwrap();
    let newest = journals.map(|entry| entry.unwrap().path()).max().unwrap();
    fs::write(newest.join("journal.json"), "[").unwrap();

    assert!(
        replacer
            .undo()
            .unwrap_err()
            .to_string()
            .starts_with("cannot read journal")
    );
    for skipped in ["c", "b"] {
        assert!(replacer.undo().unwrap().refused[0].0.ends_with(skipped));
    }
    assert_eq!(names(&replacer.undo().unwrap().done), ["a"]);
    assert_eq!(replacer.undo().unwrap_err().to_string(), "nothing to undo");
    assert_eq!(
        ["a", "b"].map(|name| fs::read_to_string(path(name)).unwrap()),
        ["old-a\n", "edited\n"]
    );
}

#[test]
fn undo_spares_replacements_from_other_directories() {
    let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [ours, theirs, legacy] = ["ours", "theirs", "legacy"].map(|name| dir.path().join(name));
    let within = |dir: &Path| Replacer::new(state.path()).within(dir);
    let replace = |replacer: Replacer, dir: &Path, name: &str| {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join(name), "old\n").unwrap();
        replacer
            .apply(&plan(dir, "old", false, "new"), &BTreeSet::new())
            .unwrap();
    };
    for dir in [&ours, &theirs] {
        fs::create_dir(dir).unwrap();
    }
    replace(within(&ours), &ours, "a");
    replace(Replacer::new(state.path()), &legacy, "b");
    // More than one directory may keep, so that they would evict the first.
    for _ in 0..11 {
        replace(within(&theirs), &theirs, "c");
    }
    assert_eq!(names(&within(&ours).undo().unwrap().done), ["a"]);
    assert!(within(&ours).undo().is_err());
    assert_eq!(names(&within(&legacy).undo().unwrap().done), ["b"]);
    assert!(within(dir.path()).undo().is_err());
    assert_eq!(fs::read_to_string(theirs.join("c")).unwrap(), "new\n");
}

#[test]
fn what_is_no_text_is_left_out_of_the_plan() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("text"), "old\n").unwrap();
    fs::write(
        dir.path().join("late"),
        [b"old\n".as_slice(), &[b'x'; 100_000], &[0], b"old\n"].concat(),
    )
    .unwrap();
    let p = plan(dir.path(), "old", false, "new");
    assert_eq!(p.files.len(), 1);
    assert!(
        p.skipped.iter().all(|(_, why)| why.contains("binary")),
        "{:?}",
        p.skipped
    );
}

/// How many files are replaced while the process is killed.
const MANY: usize = 1000;
const CHILD: &str = "QD_TEST_REPLACE_IN";

/// Run by the test below in a process of its own.
#[test]
#[ignore = "helper process of other tests"]
fn replacing_child() {
    let dir = std::env::var(CHILD).unwrap();
    let dir = PathBuf::from(dir);
    let p = plan(&dir.join("tree"), "old", false, "new");
    assert_eq!(p.files.len(), MANY);
    Replacer::new(&dir.join("state")).apply(&p, &BTreeSet::new()).unwrap();
}

#[test]
fn killed_in_the_middle_every_file_is_whole_and_all_is_taken_back() {
    let dir = tempfile::tempdir().unwrap();
    let tree = dir.path().join("tree");
    fs::create_dir_all(&tree).unwrap();
    let text = |i: usize, word: &str| format!("{i} {word}\n").repeat(50);
    let path = |i: usize| tree.join(format!("f{i:04}"));
    for i in 0..MANY {
        fs::write(path(i), text(i, "old")).unwrap();
    }
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--ignored", "--exact", "tests::replace::replacing_child", "--nocapture"])
        .env(CHILD, dir.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let changed = || {
        (0..MANY)
            .filter(|i| fs::read_to_string(path(*i)).unwrap() == text(*i, "new"))
            .count()
    };
    let end = Instant::now() + Duration::from_secs(120);
    // The first that is changed is enough: the others follow at once.
    while changed() == 0 {
        assert!(Instant::now() < end, "nothing was ever replaced");
        assert!(
            child.try_wait().unwrap().is_none_or(|s| s.success()),
            "the child failed"
        );
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let n = changed();
    let old = (0..MANY)
        .filter(|i| fs::read_to_string(path(*i)).unwrap() == text(*i, "old"))
        .count();
    assert_eq!(n + old, MANY, "a file is neither old nor new");
    assert!(n > 0);
    let report = Replacer::new(&dir.path().join("state")).undo().unwrap();
    assert_eq!((report.done.len(), report.refused.len()), (n, 0));
    for i in 0..MANY {
        assert_eq!(fs::read_to_string(path(i)).unwrap(), text(i, "old"));
    }
    // Nothing is left beside the files either.
    assert_eq!(fs::read_dir(&tree).unwrap().count(), MANY);
}

#[test]
fn a_symbolic_link_stays_and_its_target_changes() {
    let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (real, link) = (dir.path().join("real"), dir.path().join("link"));
    fs::write(&real, "old\n").unwrap();
    std::os::unix::fs::symlink("real", &link).unwrap();
    let work = Replacer::new(state.path());
    assert_eq!(
        work.apply(&plan(&link, "old", false, "new"), &BTreeSet::new())
            .unwrap()
            .refused,
        []
    );
    assert!(link.is_symlink() && fs::read(&real).unwrap() == b"new\n");
    work.undo().unwrap();
    assert!(link.is_symlink() && fs::read(&real).unwrap() == b"old\n");
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(96))]
    #[test]
    fn a_file_becomes_its_preview_and_keeps_line_ends_and_encoding(
        lines in proptest::collection::vec(("(k=)?[ab é]{0,5}", "\r?\n"), 1..8),
        encoding in 0..3,
        pattern in proptest::sample::select(vec!["k=.*", "^k", "b$", r"\s+$", "a[^k]+", "(a)(b)"]),
        template in proptest::sample::select(vec!["", "x", "é", "[$0]"]),
    ) {
        let (is_latin1, bom) = (encoding == 1, if encoding == 2 { "\u{feff}" } else { "" });
        let text: String = lines.iter().map(|(line, end)| format!("{line}{end}")).collect();
        let before: Vec<u8> = if is_latin1 { text.chars().map(|c| c as u8).collect() } else { format!("{bom}{text}").into() };
        let (dir, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = dir.path().join("file");
        fs::write(&path, [&before[..], b"k=ab \nk=b\n"].concat()).unwrap();
        let plan = plan(dir.path(), pattern, true, template);
        Replacer::new(state.path()).apply(&plan, &BTreeSet::new()).unwrap();

        let split = |bytes: &[u8]| -> Vec<Vec<u8>> {
            bytes.strip_prefix(bom.as_bytes()).unwrap().split(|b| *b == b'\n').take(lines.len()).map(Vec::from).collect()
        };
        let (old, new) = (split(&before), split(&fs::read(&path).unwrap()));
        let hunks = plan.files.first().map_or(&[][..], |file| &file.hunks);
        let regex = regex::Regex::new(pattern).unwrap();
        for (index, (line, end)) in lines.iter().enumerate() {
            let previewed = hunks.iter().find(|hunk| hunk.line == index as u64 + 1).map_or(&old[index], |hunk| &hunk.new);
            assert_eq!(&new[index], previewed);
            assert_eq!(new[index].ends_with(b"\r"), end == "\r\n");
            if std::str::from_utf8(&before).is_ok() {
                assert_eq!(String::from_utf8_lossy(&new[index]).trim_end_matches('\r'), regex.replace_all(line, template));
            } else {
                assert!(!new[index].contains(&0xc3), "UTF-8 in a Latin-1 file");
            }
        }
    }
}
