//! The cursor after an ending, and the ending of several sessions.

use super::*;
use crate::pane::batch::Tally;

fn sent(console: &mut Console) -> Vec<EndRequest> {
    let commands = console.pane.view.source.take_commands().into_iter();
    Vec::from_iter(commands.filter_map(|command| match command {
        Command::End(request) => Some(request),
        _ => None,
    }))
}

fn sent_ids(console: &mut Console) -> Vec<u64> {
    sent(console).iter().map(|request| request.id).collect()
}

#[test]
fn a_repeated_terminate_does_not_reach_the_next_row() {
    let mut console = locked_console();
    console.press("Enter D y");
    assert_eq!(sent_ids(&mut console), [4211]);
    console.sample(healthy(vec![
        active(7, "shop", "select 1", 9.0),
        active(8, "shop", "select 2", 3.0),
    ]));
    assert!(!console.pane.cx.is_detail_open());
    assert!(console.pane.hints().iter().all(|(key, _)| key != "D"));
    assert_shows(&console.press("D"), &["you have not chosen this row"]);
    console.press("y");
    assert_eq!(sent_ids(&mut console), [0; 0]);
    console.press("j D y");
    assert_eq!(sent_ids(&mut console), [8]);
}

#[test]
fn a_new_blocker_is_named_and_can_be_terminated_at_once() {
    let mut console = locked_console();
    console.press("D y j k");
    let waiter = waiting(active(8, "shop", "select 2", 3.0), 7);
    let screen = console.sample(healthy(vec![active(7, "shop", "select 1", 9.0), waiter]));
    assert_shows(&screen, &["7 blocks 1 session"]);
    console.press("D y");
    assert_eq!(sent_ids(&mut console), [4211, 7]);
}

#[test]
fn marked_sessions_end_after_one_question_with_the_waiters_first() {
    let mut console = locked_console();
    assert_shows(&console.press("Space j j Space G"), &["5 marked"]);
    let question = [
        "Terminate 5 sessions (4211 report, 4301 shop,",
        "4 waiting, 1 in a transaction",
        "5 open transactions are rolled back",
    ];
    assert_shows(&console.press("D"), &question);
    assert_shows(
        &console.press("y"),
        &["terminated 0 of 5 sessions; 5 failed: the fixture"],
    );
    let requests = sent(&mut console);
    assert_eq!(
        Vec::from_iter(requests.iter().map(|request| request.id)),
        [4301, 4302, 4303, 4304, 4211]
    );
    assert!(
        requests
            .iter()
            .all(|request| request.stamp.session == format!("start-{}", request.id))
    );
    assert_shows(&console.press("D"), &["you have not chosen this row"]);
}

#[test]
fn a_cancel_reaches_the_running_statements_of_a_group_or_filter() {
    let mut console = locked_console();
    console.press("j j C y");
    assert_eq!(sent_ids(&mut console), [4301, 4302, 4303, 4304]);
    assert_shows(&console.press("/ client:shop Enter V"), &["6 marked"]);
    assert_shows(&console.press("C"), &["Cancel the statements of 4 sessions"]);
    console.press("Esc");
    console.pane.set_filter("state:waiting").unwrap();
    console.draw();
    assert_shows(&console.press("D"), &["the filter hides 2 marked rows"]);
}

#[test]
fn a_mark_does_not_pass_to_a_session_with_the_same_id() {
    let mut console = locked_console();
    assert_shows(&console.press("Space j Space"), &["2 marked"]);
    let mut sessions = chain_sessions();
    sessions.last_mut().unwrap().stamp.session = "later".to_owned();
    assert_shows(&console.sample(locked(sessions)), &["1 marked"]);
    assert!(!console.press("Esc").contains("marked"));
}

#[test]
fn the_result_counts_only_what_was_seen_to_end() {
    let mut tally = Tally::default();
    tally.add(Ok(EndOutcome::Ended));
    tally.add(Ok(EndOutcome::Ended));
    assert_eq!(tally.report(Ending::Cancel, 2).unwrap(), "cancelled 2 statements");
    tally.add(Ok(EndOutcome::Changed));
    tally.add(Ok(EndOutcome::StillRunning));
    tally.add(Err("permission denied".to_owned()));
    assert_eq!(
        tally.report(Ending::Terminate, 5).unwrap_err(),
        "terminated 2 of 5 sessions; 1 left alone after a change; 1 sent, but not seen to end; 1 failed: permission denied"
    );
}
