//! The call tree and folded stacks.

use proptest::prelude::*;

use crate::{Batch, CallTree, NodeId, Profile, Stack};

fn folded(tree: &CallTree) -> String {
    let mut text = Vec::new();
    tree.write_folded(&mut text).unwrap();
    String::from_utf8(text).unwrap()
}

fn parse(text: &str) -> CallTree {
    CallTree::from_folded(text.as_bytes()).unwrap()
}

fn top(tree: &CallTree) -> Vec<(&str, u64, u64)> {
    let top = tree.top_functions().into_iter();
    top.map(|f| (&*f.name, f.self_samples, f.total_samples)).collect()
}

#[test]
fn recursion_counts_once_in_totals_and_matches() {
    let tree = parse("main;walk;walk;walk 5\nmain;walk;visit 2\nmain 1\n");
    assert_eq!(top(&tree), [("walk", 5, 7), ("visit", 2, 2), ("main", 1, 8)]);
    let matched = tree.matching_samples(|index| &*tree.functions()[index].name != "main");
    assert_eq!(matched[NodeId::ROOT.index()], 7);
}

#[test]
fn process_names_are_not_functions() {
    let mut profile = Profile::default();
    let stack = |frames: &[&str], count| Stack {
        frames: frames.iter().map(ToString::to_string).collect(),
        count,
    };
    profile.add(&Batch {
        stacks: vec![stack(&["sort", "main", "sort"], 3), stack(&["sort", "main"], 1)],
        ..Batch::default()
    });
    assert_eq!(top(&profile.tree), [("sort", 3, 3), ("main", 1, 4)]);
}

#[test]
fn a_full_tree_keeps_every_sample() {
    let mut tree = CallTree::with_limit(4);
    for name in 0..100 {
        tree.add(&["main", &format!("f{name}"), "leaf"], 1);
    }
    tree.add(&["main", "[other]", "leaf"], 1);
    assert_eq!(folded(&tree), "main;[other] 100\nmain;f0;leaf 1\n");
    assert_eq!((tree.samples(), tree.merged_samples()), (101, 100));
    assert_eq!(top(&tree)[0], ("[other]", 100, 100));
}

#[test]
fn export_escapes_only_what_would_change_the_meaning() {
    let mut tree = CallTree::default();
    tree.add(
        &["#app", "<[u8; 4] as Hash>::hash", "Foo\\Bar", "a\n\x1b[2J", "line 12"],
        3,
    );
    assert_eq!(
        folded(&tree),
        "\\x23app;<[u8\\x3b 4] as Hash>::hash;Foo\\Bar;a\\x0a\\x1b[2J;line\\x2012 3\n"
    );
}

#[test]
fn import_merges_lines_and_names_the_invalid_one() {
    assert_eq!(
        folded(&parse("# note\r\n\na;b c  2\r\na;b c\t3\nz 0\na 1")),
        "a 1\na;b c 5\n"
    );
    for text in [
        "a 1\nb\n",
        "a 1\nb -1\n",
        "a 1\nb 1.5\n",
        "a 18446744073709551615\nb 1\n",
    ] {
        let error = CallTree::from_folded(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("invalid folded stack on line 2: "), "{error}");
    }
}

proptest! {
    #[test]
    fn any_frames_survive_export_and_import(
        stacks in prop::collection::vec(
            (prop::collection::vec("[a3b;# x\\\\\\n\\t\\x00\\u{85}\u{e9}.]{1,6}", 1..5), 1..1000_u64),
            0..20,
        ),
    ) {
        let mut tree = CallTree::default();
        for (frames, count) in &stacks {
            tree.add(frames, *count);
        }
        let text = folded(&tree);
        prop_assert!(!text.contains(|c: char| c.is_control() && c != '\n'));
        let copy = parse(&text);
        prop_assert_eq!(top(&copy), top(&tree));
        prop_assert_eq!(folded(&copy), text);
    }
}
