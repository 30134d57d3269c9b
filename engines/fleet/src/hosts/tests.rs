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
    Selection {
        patterns,
        files,
        inventories,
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
    for pattern in ["web[0]", "web[1-2]", "all:!w*[1]", "~web"] {
        assert!(names(&[("hosts", INI)], pattern).contains("unsupported"), "{pattern}");
    }
    assert!(names(&[], "n[1-3]^n3").contains("must not contain '^'"));
    assert!(names(&[("list", "web1 22")], "").contains("write a port as HOST:PORT"));
    for (text, expected) in [
        ("[web]\nweb1 port 22", "hosts:2: expected KEY=VALUE"),
        ("[web:var]", "hosts:1: invalid section"),
        ("a\n[prod:children]\nwbe", "hosts:3: the group `wbe` is not defined"),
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
fn both_formats_give_the_same_groups_and_destinations() {
    for files in [[("hosts", INI)], [("hosts", YAML)], [("hosts.yml", YAML)]] {
        assert_eq!(names(&files, ""), "lone.test web01 web02 web03 web04 db1");
        assert_eq!(names(&files, "prod:!canary:&web*"), "web02 web03 web04");
        assert_eq!(names(&files, "@db ungrouped web{02..03}"), "db1 lone.test web02 web03");
        let expected = [
            "nobody@lone.test:2200",
            "ops@web01 ProxyJump=gate",
            "deploy@10.0.0.4 ProxyJump=gate",
            "deploy@db1:2222 ProxyJump=gate",
        ];
        assert_eq!(destinations(&files, "lone.test web01 web04 db1"), expected);
        let (targets, warnings) = resolve(&files, "").unwrap();
        assert_eq!(
            warnings,
            ["StrictHostKeyChecking in the inventory's ansible_ssh_common_args is ignored"]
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
    assert_eq!(destinations(&yaml, ""), ["a", "b:2"]);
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
        ("group_vars/web/ssh", "ansible_user: web"),
        ("group_vars/web/vault.yml", "$ANSIBLE_VAULT;1.1;AES256\n00"),
        (
            "host_vars/c.yaml",
            "ansible_user: file\nansible_host: '{{ inventory_hostname }}.test'",
        ),
    ];
    assert_eq!(destinations(&files, ""), ["web@a:2", "own@b:2", "file@c.test:2"]);
    assert!(resolve(&files, "").unwrap().1[0].contains("vault.yml is encrypted"));
}

#[test]
fn a_host_that_ssh_cannot_reach_has_its_reason() {
    let text =
        "a ansible_connection=winrm\nb ansible_host='{{ ip }}'\nc ansible_host=-oProxyCommand=x\nd ansible_port=x";
    let reasons = destinations(&[("hosts", text)], "");
    for (reason, expected) in
        reasons
            .iter()
            .zip(["`winrm`", "template", "must not start with -", "invalid ansible_port"])
    {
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
