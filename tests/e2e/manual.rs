//! `qd manual`, and the pages that the help names.

use crate::{common_flags::commands, harness::House};

#[test]
fn the_help_of_every_command_ends_with_its_page() {
    let house = House::new();
    let mut all = commands(&house, "");
    // These have another program's flags, or an action as their operand.
    let unlisted = [
        "search",
        "grep",
        "lint",
        "oci",
        "build",
        "action",
        "action new-pane",
        "detach",
        "edit",
        "options",
    ];
    all.extend(unlisted.map(str::to_owned));
    let mut pages = std::collections::BTreeSet::new();
    for command in all {
        let help = house.ok(&Vec::from_iter(["help"].into_iter().chain(command.split(' '))));
        let page = help
            .trim_end()
            .rsplit_once("\nManual: qd manual ")
            .map(|(_, page)| page.to_owned());
        pages.insert(page.unwrap_or_else(|| panic!("qd help {command}:\n{help}")));
    }
    for page in &pages {
        assert!(house.ok(&["manual", page]).contains("\n==="), "{page}");
    }
    assert!(
        house
            .ok(&["logs", "query", "--help"])
            .ends_with("Manual: qd manual log-query\n")
    );
}

#[test]
fn a_pipe_gets_plain_text_and_a_wrong_name_gets_advice() {
    let house = House::new().env("PAGER", "false");
    assert!(house.ok(&["manual"]).contains("- Why (qd manual why): "));
    let section = house.ok(&["manual", "why", "use", "it"]);
    assert!(section.starts_with("Use it in a script\n---"), "{section}");
    assert!(
        section.contains("\n3       Cannot tell\n") && !section.contains('\x1b'),
        "{section}"
    );
    assert!(
        house
            .ok(&["manual", "-k", "--SEND-only"])
            .contains("qd manual why what-it-sends\n")
    );
    house.fails(&["manual", "-k", "no page has this sentence"], 1);
    assert!(
        house
            .fails(&["manual", "kubernets"], 2)
            .contains("Similar pages: kubernetes")
    );
    assert!(house.fails(&["manual", "why", "nothing"], 2).contains("what-it-sends"));
}

#[test]
fn a_terminal_gets_the_pager_unless_qd_is_read_only() {
    let house = House::new().env("PAGER", "sed 's/^/paged: /'");
    let screen_of = |flags: &[&str]| {
        let mut terminal = house.term(&[flags, &["why", "use-it"]].concat(), 80, 40);
        terminal.wait_text("Cannot tell");
        assert_eq!(terminal.wait_end(), 0);
        terminal.text()
    };
    assert!(screen_of(&["manual"]).contains("paged: Use it in a script"));
    assert!(!screen_of(&["manual", "--no-pager"]).contains("paged: "));
    assert!(!screen_of(&["--read-only", "manual"]).contains("paged: "));
}

#[test]
fn without_any_pager_the_page_is_printed() {
    let house = House::new();
    // The test's terminal starts qd through this program.
    std::os::unix::fs::symlink("/usr/bin/setsid", house.path().join("setsid")).unwrap();
    let directory = house.path().display().to_string();
    let house = house.env("PATH", &directory);
    let mut terminal = house.term(&["manual", "why", "use-it"], 80, 40);
    terminal.wait_text("Cannot tell");
    assert_eq!(terminal.wait_end(), 0);
}
