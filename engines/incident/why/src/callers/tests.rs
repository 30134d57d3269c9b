use qd_core::TimeContext;
use qd_watch_evidence::{LogEntry, LoggedRequest};

use super::*;
use crate::{
    network::Block,
    services::{ConfigFile, Settings},
};

const NOW: Timestamp = Timestamp(1_577_880_000_000_000_000);
const BALANCER: &str = "10.0.0.2";
const STRANGER: &str = "203.0.113.9";

/// Returns `count` requests, `interval` seconds apart, of which the last was `age` seconds ago.
fn requests(client: &str, status: u16, count: u64, interval: u64, age: u64) -> Vec<LogEntry> {
    let entry = |index: u64| LogEntry {
        time: Some(NOW.before(Duration::from_secs(age + index * interval))),
        is_success: status < 400,
        request: Some(LoggedRequest {
            status,
            client: client.parse().ok(),
            ..LoggedRequest::default()
        }),
        ..LogEntry::default()
    };
    (0..count).map(entry).collect()
}

fn callers(entries: &[LogEntry]) -> Vec<Caller<'_>> {
    let neighbourhood = Neighbourhood {
        is_own: &|ip| ip.is_loopback(),
        is_nearby: &network::is_private,
    };
    history::usual_callers(&history::visits(entries.iter()), &neighbourhood)
}

fn is_usual(client: &str, parts: &[Vec<LogEntry>]) -> bool {
    callers(&parts.concat())
        .iter()
        .any(|caller| caller.address.to_string() == client)
}

fn headline(suspect: &Suspect) -> String {
    let parts = [&suspect.condition.summary]
        .into_iter()
        .chain(&suspect.condition.reason);
    Vec::from_iter(parts.map(|text| text.render("shop", &TimeContext::utc(NOW)))).join(": ")
}

fn shop() -> Service {
    Service::new(Entity::new(EntityKind::Unit, "shop.service"))
}

#[test]
fn a_usual_caller_has_a_large_and_steady_share() {
    let others = || requests("198.51.100.1", 200, 200, 30, 0);
    assert!(is_usual(BALANCER, &[requests(BALANCER, 200, 12, 1, 20)]));
    assert!(is_usual(STRANGER, &[requests(STRANGER, 200, 200, 30, 60), others()]));
    // A burst while others go on, a visitor of a quiet site, and a scanner.
    assert!(!is_usual(BALANCER, &[requests(BALANCER, 200, 60, 1, 600), others()]));
    assert!(!is_usual(STRANGER, &[requests(STRANGER, 200, 60, 5, 60)]));
    assert!(!is_usual(
        BALANCER,
        &[requests(BALANCER, 200, 12, 60, 20), requests(BALANCER, 404, 40, 15, 30)]
    ));
}

#[test]
fn a_ban_names_the_caller_and_its_author() {
    let entries = requests(BALANCER, 200, 12, 1, 20);
    let mut block = Block {
        is_ban: true,
        rule: "ip saddr @addr-set-web reject".to_owned(),
        command: "nft -a list chain inet f2b-table f2b-chain".to_owned(),
        ..Block::default()
    };
    let judged =
        |block: &Block| judge::blocked(&shop(), &callers(&entries)[0], block, Author::from_rule(block).as_ref());
    assert_eq!(
        headline(&judged(&block)),
        "fail2ban has banned 10.0.0.2, which sent 100 % of the requests that shop served: it is in the jail web"
    );
    assert_eq!(judged(&block).claim.strength, Strength::Confirmed);
    block.is_unused = true;
    assert_eq!(judged(&block).claim.strength, Strength::Possible);
}

#[test]
fn only_a_standing_ban_or_a_real_command_is_on_record() {
    let lines = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| (Some(NOW), (*text).to_owned())));
    let ban = "12:00:00,1 fail2ban.actions [7]: NOTICE  [web] Ban 10.0.0.2";
    let found = "12:00:01,1 fail2ban.filter [7]: INFO    [web] Found 10.0.0.2 - 12:00:01";
    let expected = Author::Fail2ban {
        jail: "web".to_owned(),
        time: Some(NOW),
    };
    assert_eq!(Author::from_fail2ban(&lines(&[ban, found])), Some(expected));
    assert_eq!(
        Author::from_fail2ban(&lines(&[ban, &ban.replace("Ban", "Unban")])),
        None
    );
    let sudo = "sudo:      ann : PWD=/ ; USER=root ; COMMAND=/usr/sbin/ufw deny from 10.0.0.2";
    let by_user = |line: String| Author::from_sudo(&lines(&[&line]), NOW);
    assert!(matches!(by_user(format!("12:00:00 web {sudo}")), Some(Author::User { name, .. }) if name == "ann"));
    assert_eq!(by_user(format!("12:00:00 web sshd[9]: Invalid user {sudo}")), None);
}

#[test]
fn refusals_count_if_they_single_the_caller_out() {
    let entries = [requests(BALANCER, 200, 12, 1, 20), requests(BALANCER, 403, 6, 1, 1)].concat();
    let judged = |text: &str| {
        let settings = Settings {
            files: vec![ConfigFile {
                text: text.to_owned(),
                ..ConfigFile::default()
            }],
            ..Settings::default()
        };
        judge::refused(&shop(), &callers(&entries)[0], &settings, entries.iter(), NOW).map(|suspect| headline(&suspect))
    };
    assert_eq!(
        judged("deny 10.0.0.0/24;").unwrap(),
        "shop answers 403 to 10.0.0.2, which sent 100 % of the requests that shop served: `deny 10.0.0.0/24;`"
    );
    assert_eq!(judged("allow 10.0.0.2;\ndeny 10.0.0.20;"), None);
}
