//! `qd kube` and its pane without a cluster. `tests/real/kube/kube_pane.py` uses one.

use crate::harness::House;

/// Its credential plugin fails, so no request is ever sent.
const KUBECONFIG: &str = "\
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:1'}}]
users: [{name: u, user: {exec: {command: sh, args: [-c, 'echo login expired >&2; exit 1']}}}]
contexts: [{name: staging, context: {cluster: c, user: u, namespace: shop}}]
";

#[test]
fn a_missing_or_unusable_kubeconfig_is_explained() {
    let house = House::new();
    assert!(house.fails(&["kube"], 1).contains("no kubeconfig found at"));
    house.file("kubeconfig", KUBECONFIG);
    let house = house.env("KUBECONFIG", "missing:kubeconfig");
    for (arguments, status, expected) in [
        (&["kube"][..], 1, "no current context; choose one (known: staging)"),
        (&["kube", "--context", "prod"], 1, "context `prod` not found"),
        (&["kube", "--context", "staging", "-l", "a=b"], 1, "login expired"),
        (&["kube", "-n", "../secrets"], 2, "invalid namespace `../secrets`"),
    ] {
        let error = house.fails(arguments, status);
        assert!(error.contains(expected), "{arguments:?}: {error}");
    }
}

#[test]
fn the_pane_offers_the_contexts_and_a_login() {
    let house = House::new();
    let kubeconfig = house.file("kubeconfig", KUBECONFIG);
    let term = house.term(&["--layout", "single"], 120, 40);
    term.wait_prompt();
    house.act(&format!(
        "new-tab --kind kube --arg kubeconfig={}",
        kubeconfig.display()
    ));
    term.wait_text("4 picks a context");
    term.send("4");
    term.wait_text("[4 Contexts]");
    term.send("\r");
    term.wait_text("staging \u{25b8} shop \u{25b8} pods");
    term.wait_text("login expired");
    term.wait_text("I logs in");
}

#[test]
fn a_log_pane_uses_the_kubeconfig_of_the_shell() {
    let house = House::new();
    let kubeconfig = house.file("other", &format!("{KUBECONFIG}current-context: staging\n"));
    let term = house.term(&["--layout", "single"], 200, 40);
    term.wait_prompt();
    let qd = crate::harness::qd();
    term.line(&format!(
        "KUBECONFIG={} {qd} logs view kube://shop/web",
        kubeconfig.display()
    ));
    term.wait_text("login expired");
}
