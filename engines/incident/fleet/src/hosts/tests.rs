use std::{collections::BTreeSet, os::unix::fs::PermissionsExt};

use proptest::prelude::*;

use super::*;

const INI: &str = "\u{feff}# Stations\r\nlone.test:2200\n[web]  # fronts\nweb[01:03] ansible_user=ops\n\
    web04 ansible_host=10.0.0.4 note=\"a b\" # spare\n[db]\ndb1 ansible_port=2222\n[canary]\nweb01\n\
    [prod:children]\nweb\ndb\n[prod:vars]\nansible_user = deploy\n\
    ansible_ssh_common_args='-J gate -o StrictHostKeyChecking=no'\n[all:vars]\nansible_user=nobody\n";
const YAML: &str = "all:\n  vars: {ansible_user: nobody}\n  hosts:\n    lone.test:2200:\n  children:\n    canary:\n      hosts: {web01: }\n    prod:\n\
    \x20     vars:\n        ansible_user: deploy\n        ansible_ssh_common_args: -J gate -o StrictHostKeyChecking=no\n        key: !vault |\n          abc\n\
    \x20     children:\n        web:\n          hosts:\n            web[01:03]: {ansible_user: ops}\n            web04: {ansible_host: 10.0.0.4}\n\
    \x20       db:\n          hosts:\n            db1: {ansible_port: 2222}\n";

fn resolve(files: &[(&str, &str)], patterns: &str) -> Result<(Vec<Target>, Vec<String>)> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let first = Vec::from_iter(files.first().map(|(name, _)| dir.path().join(name)));
    let (files, inventories) = first.into_iter().partition(|path| path.ends_with("list"));
    let patterns = patterns.split_whitespace().map(str::to_owned).collect();
    let variables = [("HOME".to_owned(), dir.path().display().to_string())].into();
    // It hides the configuration of this machine.
    std::fs::write(dir.path().join(".ansible.cfg"), "").unwrap();
    std::fs::set_permissions(&dir, PermissionsExt::from_mode(0o700)).unwrap();
    Selection {
        patterns,
        files,
        inventories,
        ansible: Some(AnsibleContext {
            directory: dir.path().to_owned(),
            variables,
        }),
        ..Selection::default()
    }
    .resolve()
}

fn names(files: &[(&str, &str)], patterns: &str) -> String {
    match resolve(files, patterns) {
        Ok((targets, _)) => Vec::from_iter(targets.into_iter().map(|target| target.name)).join(" "),
        Err(error) => error.to_string(),
    }
}

fn destinations(files: &[(&str, &str)], patterns: &str) -> Vec<String> {
    let text = |it: Destination| [vec![it.to_string()], it.options].concat().join(" ");
    let targets = resolve(files, patterns).unwrap().0.into_iter();
    targets
        .map(|target| target.destination.map_or_else(|reason| reason, text))
        .collect()
}

#[test]
fn arguments_and_files_add_and_remove_hosts() {
    assert_eq!(names(&[], "web{1..3} db1,web1 ssh://lb1 !web2"), "web1 web3 db1 lb1");
    assert_eq!(
        names(&[], "ops@web[1-3]:22 db1 !web1 &*web*"),
        "ops@web2:22 ops@web3:22"
    );
    assert_eq!(
        names(&[("list", "web[1-2] # a b\r\n\ndb1 db2")], "!db2"),
        "web1 web2 db1"
    );
}

#[test]
fn a_mistake_selects_nothing() {
    assert!(names(&[], "web1 !wbe1").contains("cannot exclude `wbe1`"));
    assert!(names(&[], "web1 !web1").starts_with("no host is selected"));
    assert!(names(&[], "-oProxyCommand=x").contains("must not start with -"));
    assert!(names(&[("list", "web1\nweb2;id\n")], "").contains("list:2: invalid host `web2;id`"));
    assert!(names(&[("list", "# none\n")], "web1").contains("it names no host"));
    assert_eq!(
        names(&[("hosts", INI)], "wbe"),
        "no host or group `wbe` in the inventory"
    );
    for pattern in ["web[01]", "web[1-2]", "all:!w*[1-2]", "web[01:03]", "web[:2]"] {
        assert!(names(&[("hosts", INI)], pattern).contains("unsupported"), "{pattern}");
    }
    assert!(names(&[], "n[1-3]^n3").contains("must not contain '^'"));
    assert!(names(&[("list", "web1 22")], "").contains("write a port as HOST:PORT"));
    for (text, expected) in [
        ("[web]\nweb1 port 22", "hosts:2: expected KEY=VALUE"),
        ("[web:var]", "hosts:1: invalid section"),
        ("a\n[prod:children]\nwbe", "hosts:3: the group `wbe` is not defined"),
        ("web: {hosts: {a: ansible_host=b}}", "invalid variables of `a`"),
        (
            "web: {hosts: {a: }, vars: ansible_user=b}",
            "invalid variables of `web`",
        ),
        ("a,b", "must not contain a comma"),
        ("web: {hosts: {a: }}\nansible_user: ops", "invalid group `ansible_user`"),
        ("web: {hosts: [a, {b: {}}]}", "invalid list in group `web`"),
        ("a x='1", "hosts:1: a quote is not closed"),
        ("web:\n  host:\n    a:\n", "unknown key `host` in group `web`"),
        ("web:\n  hosts: [\n", "hosts:"),
    ] {
        let error = names(&[("hosts", text)], "");
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_inventory_without_a_pattern_selects_no_host() {
    for patterns in ["", "!db", "&prod !web", "!db:&prod"] {
        let error = names(&[("hosts", INI)], patterns);
        assert!(
            error.starts_with("no host is selected") && error.contains("`all`"),
            "{error}"
        );
    }
}

#[test]
fn an_option_that_restricts_or_selects_is_applied_or_refused() {
    for (arguments, expected) in [
        ("-o StrictHostKeyChecking=yes", "a StrictHostKeyChecking=yes"),
        ("-o UserKnownHostsFile=/etc/pinned", "a UserKnownHostsFile=/etc/pinned"),
        (
            "-4 -o PasswordAuthentication=no",
            "a AddressFamily=inet PasswordAuthentication=no",
        ),
        ("-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null", "a"),
        ("-A -o ControlMaster=auto -o ServerAliveInterval=5", "a"),
        (
            "-o RevokedHostKeys=/etc/revoked",
            "RevokedHostKeys in the inventory's ansible_ssh_args is unsupported: move it to ~/.ssh/config",
        ),
    ] {
        let inventory = format!("a ansible_ssh_args='{arguments}'");
        assert_eq!(destinations(&[("hosts", &inventory)], "a"), [expected]);
    }
    let config = ("ansible.cfg", "[ssh_connection]\nssh_executable = /opt/tsh-ssh");
    assert!(destinations(&[("hosts", "a"), config], "a")[0].starts_with("ssh_executable of"));
}

#[test]
fn sudo_is_refused_where_ansible_would_become_another_user_than_root() {
    let hosts = (
        "hosts",
        "a\nb ansible_become_user=root\nc ansible_become_user=postgres\nd ansible_become_user='{{ owner }}'",
    );
    for (config, expected) in [("", "c d"), ("[privilege_escalation]\nbecome_user = app", "a c d")] {
        let (mut targets, _) = resolve(&[hosts, ("ansible.cfg", config)], "all").unwrap();
        assert!(targets.iter().all(|target| target.destination.is_ok()), "{targets:?}");
        targets.retain(|target| target.sudo_refusal.is_some());
        let refused = Vec::from_iter(targets.into_iter().map(|target| target.name));
        assert_eq!(refused.join(" "), expected);
    }
}

#[test]
fn a_host_whose_login_may_be_encrypted_is_not_reached_without_it() {
    let vault = "$ANSIBLE_VAULT;1.1;AES256\n00";
    let files = [
        ("hosts", "a\nb ansible_host=192.0.2.2\nplain\n[web]\nc"),
        ("host_vars/a", vault),
        ("host_vars/b/vault.yml", vault),
        ("group_vars/web/vault.yml", vault),
    ];
    let found = destinations(&files, "a b c plain");
    assert!(
        found[..3].iter().all(|reason| reason.starts_with("cannot decrypt")),
        "{found:?}"
    );
    assert_eq!(found[3], "plain");
}

#[test]
fn a_list_from_ansible_has_the_variables_of_vaults_but_not_encrypted_values() {
    let json = r#"{"web": ["a", "b"], "_meta": {"hostvars": {
        "a": {"ansible_port": 2}, "b": {"ansible_host": {"__ansible_vault": "$ANSIBLE_VAULT;1.1;AES256"}}}}}"#;
    let files = [
        ("hosts.json", json),
        ("group_vars/web", "$ANSIBLE_VAULT;1.1;AES256\n00"),
    ];
    let found = destinations(&files, "web");
    assert!(found[0] == "a:2" && found[1].contains("encrypted"), "{found:?}");
}

#[test]
fn subscripts_count_in_the_groups_own_order() {
    let files = [("hosts", "[old]\nn1\n[web]\nn3\nn1\nn2\n[db]\ndn1")];
    for (pattern, expected) in [
        ("web[0]", "n3"),
        ("web[-1]", "n2"),
        ("web[0:1]", "n3 n1"),
        ("web:!web[1:]", "n3"),
        ("n[1-2]", "n1 n2"),
        ("n[1:2]", "n1 n2"),
        ("~n[12]", "n1 n2"),
        ("~(old|db)", "n1 dn1"),
        (
            "web[3]",
            "invalid pattern `web[3]`: positions start at 0, and the size of `web` is 3",
        ),
        ("~(", "invalid pattern `~(`: unclosed group"),
    ] {
        assert_eq!(names(&files, pattern), expected);
    }
    assert!(names(&files, "~a").contains("also matches the group `all`"));
}

#[test]
fn both_formats_give_the_same_groups_and_destinations() {
    for files in [[("hosts", INI)], [("hosts", YAML)], [("hosts.yml", YAML)]] {
        assert_eq!(names(&files, "all"), "lone.test web01 web02 web03 web04 db1");
        assert_eq!(names(&files, "prod:!canary:&web*"), "web02 web03 web04");
        assert_eq!(names(&files, "@db ungrouped web{02..03}"), "db1 lone.test web02 web03");
        let expected = [
            "nobody@lone.test:2200",
            "ops@web01 ProxyJump=gate",
            "deploy@10.0.0.4 ProxyJump=gate",
            "deploy@db1:2222 ProxyJump=gate",
        ];
        assert_eq!(destinations(&files, "lone.test web01 web04 db1"), expected);
        let (targets, warnings) = resolve(&files, "all").unwrap();
        assert_eq!(
            warnings,
            ["StrictHostKeyChecking in the inventory's ansible_ssh_common_args is unsupported and has no effect"]
        );
        let groups = Vec::from_iter(targets.iter().map(|target| target.group.as_str()));
        assert_eq!(groups, ["all", "web", "web", "web", "web", "prod"]);
    }
}

#[test]
fn ambiguous_names_and_values_mean_what_they_do_to_ansible() {
    let ini = [(
        "hosts",
        "a:1\n[lb]\nlb ansible_user=None\nlb2\n[b]\na:2\n[all:vars]\nansible_user=ops",
    )];
    assert_eq!(
        [names(&ini, "lb"), names(&ini, "all:!lb"), names(&ini, "@lb")],
        ["lb", "a", "lb lb2"]
    );
    assert_eq!(destinations(&ini, "a lb"), ["ops@a:1", "lb"]);
    let yaml = [(
        "hosts",
        "web: {vars: {ansible_port: 2}, hosts: {a: {ansible_port: null}, b: }}",
    )];
    assert_eq!(destinations(&yaml, "all"), ["a", "b:2"]);
}

#[test]
fn the_output_of_ansible_inventory_is_read() {
    let json = r#"{"_meta": {"hostvars": {"a": {"ansible_host": {"__ansible_unsafe": "10.0.0.1"}}}},
        "all": {"children": ["web", "old"]}, "web": {"hosts": ["a"]}, "old": ["b"]}"#;
    assert_eq!(destinations(&[("hosts.json", json)], "web old"), ["10.0.0.1", "b"]);
}

#[test]
fn variables_beside_the_inventory_apply_in_ansibles_order() {
    let files = [
        (
            "hosts",
            "[web]\na\nb ansible_user=own\nc ansible_user=own\n[web:vars]\nansible_port=1\n",
        ),
        ("group_vars/all.yml", "ansible_port: 2\nansible_user: all"),
        ("group_vars/web/ssh", "ansible_user: web\ntoken: '{{ vault_token }}'"),
        ("group_vars/web/vault.yml", "$ANSIBLE_VAULT;1.1;AES256\n00"),
        (
            "host_vars/c.yaml",
            "ansible_user: file\nansible_host: '{{ inventory_hostname }}.test'",
        ),
    ];
    assert_eq!(destinations(&files, "all"), ["web@a:2", "own@b:2", "file@c.test:2"]);
    assert!(resolve(&files, "all").unwrap().1[0].contains("vault.yml is encrypted"));
}

#[test]
fn a_host_that_ssh_cannot_reach_has_its_reason() {
    let text =
        "a ansible_connection=winrm\nb ansible_host='{{ ip }}'\nc ansible_host=-oProxyCommand=x\nd ansible_port=x";
    let reasons = destinations(&[("hosts", text)], "all");
    for (reason, expected) in reasons.iter().zip([
        "`winrm`",
        "template",
        "must not start with -",
        "invalid port `x` in the inventory's ansible_port",
    ]) {
        assert!(reason.contains(expected), "{reason}");
    }
}

#[test]
fn hosts_without_an_inventory_are_grouped_by_name() {
    let groups = Vec::from_iter(
        resolve(&[], "web9 web10 db1")
            .unwrap()
            .0
            .into_iter()
            .map(|target| target.group),
    );
    assert_eq!(groups, ["web*", "web*", "all"]);
}

fn inventory() -> Inventory {
    let mut inventory = Inventory::default();
    let text =
        "lb\nfd00::1\n[web]\nweb[1:3]\n[app]\napp1\nweb3\n[db]\ndb1\n[22]\ndb2\n[lb]\nlb1\n[prod:children]\nweb\ndb";
    ini::read(&mut inventory, Path::new("hosts"), text).unwrap();
    inventory
}

fn select(inventory: Option<&Inventory>, patterns: &[&str], exclusion: Option<&str>) -> Result<Vec<String>> {
    let mut patterns = Vec::from_iter(patterns.iter().map(|pattern| (*pattern).to_owned()));
    if let Some(exclusion) = exclusion {
        patterns.extend(patterns::negate(exclusion, inventory.is_some())?);
    }
    patterns::select(&patterns, inventory)
}

#[test]
fn an_exclusion_covers_all_its_terms() {
    for text in [
        "app:db",
        "app db",
        "app, db,",
        "app\ndb\n",
        "fd00::1,app:db:22",
        "ssh://web3,db1",
    ] {
        assert_eq!(
            select(Some(&inventory()), &["prod"], Some(text)).unwrap(),
            ["web1", "web2"],
            "{text}"
        );
    }
    assert_eq!(select(None, &["a a:22 b B c"], Some("a:22 b")).unwrap(), ["a", "c"]);
    assert_eq!(select(Some(&inventory()), &["&prod, !web"], None).unwrap(), ["db1"]);
    assert_eq!(select(Some(&inventory()), &["all:&lb"], None).unwrap(), ["lb1"]);
}

#[test]
fn empty_and_ambiguous_patterns_are_refused() {
    let error = |pattern, exclusion| {
        select(Some(&inventory()), &[pattern], exclusion)
            .unwrap_err()
            .to_string()
    };
    for pattern in ["", " ", ",", ":", ":!db", ",&prod", " !db", "ssh://"] {
        assert!(error(pattern, None).contains("pattern is empty"), "{pattern}");
        assert!(error(pattern, Some("db")).contains("pattern is empty"), "{pattern}");
    }
    for pattern in ["all:!", "all:&", "all ! db", "all:&!db", "!!db", "a*", "all:!web[12]*"] {
        assert!(error(pattern, None).contains("ambiguous"), "{pattern}");
    }
    for exclusion in ["!db", "web:!web1", "web:&app"] {
        assert!(error("all", Some(exclusion)).contains("ambiguous"), "{exclusion}");
    }
    assert!(error("all", Some("")).contains("exclusion is empty"));
}

const TERM: &str = r"(web|app|db|prod|22|lb|web[1-3]|web\{1,2\}|db[12]|w\*|fd00::1|)";

fn pattern() -> impl Strategy<Value = String> {
    proptest::string::string_regex(&format!("{TERM}([,: \n](|||||!|&){TERM}){{0,3}}")).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_condition_or_exclusion_never_adds_a_host(
        base in pattern(), exclusion in pattern(), term in TERM, operator in "[!&]", has_inventory: bool,
    ) {
        // Without an inventory, a wildcard would read this machine's ssh configuration.
        let inventory = (has_inventory || base.contains('*') || exclusion.contains('*')).then(inventory);
        let hosts = |patterns: &[&str], exclusion| {
            BTreeSet::from_iter(select(inventory.as_ref(), patterns, exclusion).unwrap_or_default())
        };
        let (before, after) = (hosts(&[&base], None), hosts(&[&base], Some(&exclusion)));
        prop_assert!(after.is_subset(&before) && after.is_disjoint(&hosts(&[&exclusion], None)));
        let condition = operator + &term;
        prop_assert!(hosts(&[&condition, &base], None).is_subset(&before));
        prop_assert!(hosts(&[&[base, condition].join(",")], None).is_subset(&before));
    }
}

#[test]
fn a_second_column_is_never_another_host() {
    for line in [
        "192.0.2.1 web1",
        "192.0.2.1\tweb1.test web1",
        "fd00::1 web1",
        "web1,192.0.2.1",
        "web1.test web1",
        "web1 deploy",
        "web1:2222 ec2-user",
        "web1.test kim.lee",
        "web[1-3] user1",
        "192.0.2.1 root",
        "web1 deploy prod",
        "!web1 web2",
    ] {
        let error = names(&[("list", &format!("db1\n{line}"))], "");
        assert!(error.contains("list:2: ambiguous line"), "{line}: {error}");
    }
    for line in [
        "web1 web2",
        "web1, db",
        "web1 db1 lb1",
        "a.test b.test",
        "192.0.2.1 192.0.2.2",
        "web1 ops@db",
    ] {
        assert_eq!(names(&[("list", line)], ""), line.replace(',', ""));
    }
    assert!(names(&[("list", "web1 ansible_user=ops")], "").contains("--inventory"));
}

#[test]
fn ansible_cfg_has_the_defaults_of_an_inventory() {
    let hosts = (
        "hosts",
        "a ansible_user=None\nb ansible_ssh_user=own ansible_port=1 ansible_ssh_common_args=''",
    );
    let config = "# x\r\n[defaults]\n Remote_User: \"deploy\" ; x\n remote_port = 2200\n[other]\nremote_user = no\n\
                  [ssh_connection]\nssh_common_args = -o User=late\n  -J gate\n";
    assert_eq!(
        destinations(&[hosts, ("ansible.cfg", config)], "all"),
        ["deploy@a:2200 ProxyJump=gate", "own@b:1"]
    );
    assert_eq!(destinations(&[("list", "a"), ("ansible.cfg", config)], ""), ["a"]);
    let reason = destinations(&[hosts, ("ansible.cfg", "[defaults]\nremote_user = a # b")], "a").remove(0);
    assert!(reason.starts_with("invalid user `a # b` in remote_user of"), "{reason}");
    for (config, expected) in [
        ("remote_user = a", "ansible.cfg:1: expected a section"),
        ("[defaults]\nremote_user a", "ansible.cfg:2: expected KEY = VALUE"),
        (
            "[defaults]\nremote_user=a\nremote_user=b",
            "ansible.cfg:3: `remote_user` is set twice",
        ),
    ] {
        assert!(
            names(&[hosts, ("ansible.cfg", config)], "").contains(expected),
            "{config}"
        );
    }
}

#[test]
fn ansible_cfg_is_found_in_ansibles_order() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display().to_string();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    for (file, key) in [
        (".ansible.cfg", "home"),
        ("ansible.cfg", "local"),
        ("sub/ansible.cfg", "named"),
    ] {
        std::fs::write(dir.path().join(file), format!("[defaults]\nprivate_key_file={key}")).unwrap();
    }
    let key = |mode, name: &str, value: &str| {
        std::fs::set_permissions(&dir, PermissionsExt::from_mode(mode)).unwrap();
        let (variables, mut warnings) = ([(name.to_owned(), value.to_owned())].into(), BTreeSet::new());
        let context = AnsibleContext {
            directory: dir.path().to_owned(),
            variables,
        };
        let defaults = context.read_defaults(&mut warnings).ok()?;
        assert_eq!(warnings.is_empty(), mode == 0o700);
        Some(defaults["ansible_private_key_file"].text.replace(&root, ""))
    };
    assert_eq!(key(0o700, "HOME", &root).unwrap(), "/local");
    assert_eq!(key(0o777, "HOME", &root).unwrap(), "/home");
    assert_eq!(key(0o700, "ANSIBLE_CONFIG", "sub").unwrap(), "/sub/named");
    assert_eq!(key(0o700, "ANSIBLE_PRIVATE_KEY_FILE", "own").unwrap(), "/own");
    assert_eq!(key(0o700, "ANSIBLE_CONFIG", "missing.cfg"), None);
}
