//! A syslog daemon's summary counts as its messages in every command.

use serde_json::Value;

use crate::harness::House;

#[test]
fn repeated_messages_are_counted_by_every_command() {
    let house = House::new();
    house.file(
        "syslog",
        "Mar  4 15:00:00 web shop[1]: ERROR cannot pay took=9s\n\
         Mar  4 15:00:09 web shop[1]: message repeated 600 times: [ ERROR cannot pay took=9s]\n\
         Mar  4 15:00:10 web shop[1]: INFO paid by message repeated 7 times: [ a] took=1s\n\
         Mar  4 15:00:11 web shop[1]: INFO idle took=1s\n",
    );
    let first_row = |command: &str| {
        let output = house.run(&Vec::from_iter(["logs"].into_iter().chain(command.split(' '))));
        let text = String::from_utf8(output.stdout).unwrap();
        serde_json::from_str::<Value>(text.lines().next().unwrap()).unwrap()
    };
    for command in [
        "query syslog --level error --count --json",
        "query syslog --by level --json",
        "stats syslog --by pattern --json",
        "patterns syslog --json",
        "errors syslog --json",
    ] {
        assert_eq!(first_row(command)["count"], 601, "{command}");
    }
    let total = first_row("stats syslog --json");
    assert_eq!([&total["count"], &total["errors"]], [603, 601]);
    assert_eq!(total["p50"], total["max"]);
    let errors = String::from_utf8(house.run(&["logs", "stats", "syslog"]).stderr).unwrap();
    assert!(errors.contains("the counts include 600 repeated messages"), "{errors}");
}
