use super::{EndOutcome::*, Ending::*, *};
use crate::{model::SessionStamp, reader::stamps};

/// Returns session 7 with a stamp of three words, in which `-` is absent. It is active if it has a statement.
fn session(stamp: &str) -> Session {
    let parts = Vec::from_iter(stamp.split(' ').map(|part| (part != "-").then(|| part.to_owned())));
    Session {
        id: 7,
        is_active: parts[2].is_some(),
        stamp: SessionStamp {
            session: parts[0].clone().unwrap(),
            transaction: parts[1].clone(),
            statement: parts[2].clone(),
        },
        ..Session::default()
    }
}

fn request(ending: Ending, stamp: &str) -> EndRequest {
    EndRequest::from_session(ending, &session(stamp))
}

fn waiter(id: u64, blockers: &[u64]) -> Session {
    Session {
        id,
        wait: "Lock:relation".to_owned(),
        blockers: blockers.to_vec(),
        ..Session::default()
    }
}

#[test]
fn a_terminate_checks_the_transaction_and_a_cancel_also_the_statement() {
    for (now, terminates, cancels) in [
        ("1 2 3", true, true),
        ("1 2 4", true, false),
        ("1 2 -", true, false),
        ("1 5 3", false, false),
        ("1 - -", false, false),
        ("9 2 3", false, false),
    ] {
        let matches = [Terminate, Cancel].map(|ending| request(ending, "1 2 3").matches(&session(now)));
        assert_eq!(matches, [terminates, cancels], "{now}");
    }
    assert!(!request(Terminate, "1 - -").matches(&session("1 2 3")));
}

#[test]
fn a_terminate_without_a_transaction_checks_the_statement() {
    for (shown, now, expected) in [
        ("1 - 3", "1 - 3", true),
        ("1 - 3", "1 - 4", false),
        ("1 - 3", "1 - -", false),
        ("1 - -", "1 - -", true),
        ("1 - -", "1 - 4", false),
    ] {
        assert_eq!(
            request(Terminate, shown).matches(&session(now)),
            expected,
            "{shown}, {now}"
        );
    }
}

#[test]
fn a_cancel_of_an_idle_session_is_refused_with_the_advice_to_terminate() {
    let idle = session("1 2 -");
    let error = Cancel.check(Product::Postgres, &idle).unwrap_err();
    assert!(error.to_string().ends_with("terminate it instead"));
    assert_eq!(Terminate.check(Product::Postgres, &idle), Ok(()));
    assert_eq!(
        Terminate.check(Product::PgBouncer, &idle),
        Err(DatabaseError::UnsupportedByPooler)
    );
}

#[test]
fn a_token_is_one_shell_word_that_restores_the_stamp() {
    for stamp in ["1799553909497104 - -", "-1/db_1:3306/o'é$(x) 2027-01-10/421 88"] {
        let shown = request(Cancel, stamp);
        let token = shown.token();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.:%".contains(c);
        assert!(token.chars().all(is_plain), "{token}");
        assert_eq!(EndRequest::from_token(Cancel, 7, &token), Ok(shown));
    }
    for invalid in ["", "1", "1_2", "_2_3", "1_2_3_4", "%ff__"] {
        assert_eq!(EndRequest::from_token(Cancel, 7, invalid), Err(TokenError), "{invalid}");
    }
}

#[test]
fn postgres_signals_only_the_row_that_has_the_stamp() {
    let expressions = stamps::StampExpressions {
        session: "a",
        transaction: "b",
        statement: "c",
    };
    let sql = |ending, stamp| postgres::statement(&expressions, &request(ending, stamp));
    assert_eq!(
        sql(Terminate, "1 - 3").unwrap(),
        "SELECT pg_terminate_backend(pid) AS signalled FROM pg_stat_activity \
         WHERE pid = 7 AND pid <> pg_backend_pid() AND (a) = '1' AND (b) IS NULL AND (c) = '3'"
    );
    assert!(sql(Cancel, "1 2 3").unwrap().ends_with("(b) = '2' AND (c) = '3'"));
    assert_eq!(sql(Terminate, "1' - -"), Err(DatabaseError::InvalidReply));
}

#[test]
fn a_name_in_a_stamp_stays_data_and_mariadb_cancels_by_the_query_id() {
    let cancel = request(Cancel, "o'x - 88");
    let check = mysql::check_statement(&stamps::MARIADB, &cancel);
    assert!(check.contains("X'6f2778'") && !check.contains("o'x"), "{check}");
    let compound = mysql::compound_statement(&check, &cancel).unwrap();
    assert!(compound.contains("THEN KILL QUERY ID 88;"), "{compound}");
}

#[test]
fn waiters_include_those_behind_others_and_survive_a_deadlock() {
    let sessions = [waiter(1, &[3]), waiter(2, &[1]), waiter(3, &[1, 2]), waiter(4, &[9])];
    let ids = Vec::from_iter(waiters(1, &sessions).iter().map(|session| session.id));
    assert_eq!(ids, [2, 3]);
}

#[test]
fn a_waiter_behind_a_new_blocker_has_not_gone_on() {
    let before = [waiter(2, &[1]), waiter(3, &[2])];
    let running = Session {
        id: 2,
        ..Session::default()
    };
    let after = [running, waiter(3, &[2]), waiter(4, &[2])];
    assert_eq!(count_still_waiting(&waiters(1, &before), &after), 1);
}

#[test]
fn a_session_that_rolls_back_has_not_ended() {
    for (ending, after, expected) in [
        (Terminate, Some("1 - -"), StillRunning),
        (Terminate, Some("9 - -"), Ended),
        (Terminate, None, Ended),
        (Cancel, Some("1 2 3"), StillRunning),
        (Cancel, Some("1 2 -"), Ended),
        (Cancel, Some("1 2 4"), Ended),
    ] {
        let sessions = Vec::from_iter(after.map(session));
        assert_eq!(outcome(&request(ending, "1 2 3"), &sessions), expected, "{after:?}");
    }
}
