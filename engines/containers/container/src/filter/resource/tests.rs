use serde_json::json;

use super::*;
use crate::{Endpoint, Inventory, resource::ListParser};

fn inventory() -> Inventory {
    let endpoint = Endpoint::Unix("/docker.sock".into());
    let parser = ListParser::new(&endpoint, "docker", &[]);
    let volumes = [
        json!({"Name": "ci-old", "Driver": "local", "Size": 1, "Created": 1, "Mountpoint": "/v/_data"}),
        json!({"Name": "ci-cache", "Driver": "local", "Labels": {"keep": "true", "a.test/note": "ci cache"}}),
        json!({"Name": "orders", "Driver": "local", "Created": 1_000_000_000, "Labels": {"password": "hunter2hunter2"}}),
    ];
    let image = json!({"Id": "0123456789abcdef", "RepoTags": ["ci-app:1", "shop:live"]});
    let container = json!({"Id": "db1", "Names": ["/store"], "State": "exited", "Image": "postgres"});
    let mut resources = parser.parse_all(ResourceKind::Volume, &volumes);
    resources.extend(parser.parse(ResourceKind::Image, &image));
    resources.extend(parser.parse(ResourceKind::Container, &container));
    Inventory {
        resources,
        ..Inventory::default()
    }
}

/// Returns the names that a list shows and those that a prune removes.
fn select<'a>(all: &'a Inventory, filters: &[&str]) -> [Result<Vec<&'a str>, String>; 2] {
    let filters = Vec::from_iter(filters.iter().map(|text| (*text).to_owned()));
    let now = TimeContext::utc(Timestamp(1_000_000_000 * 1_000_000_000));
    [
        ResourceFilter::for_list(&filters, &now),
        ResourceFilter::for_removal(&filters, &all.resources, &now),
    ]
    .map(|filter| {
        let selected = filter.map_err(|errors| errors[0].to_string())?.select(&all.resources);
        Ok(selected.into_iter().map(|one| one.name.as_str()).collect())
    })
}

/// Conditions, each with what it removes.
const CONDITIONS: [(&str, &str); 24] = [
    ("label!=keep name:ci-*", "ci-old"),
    ("label!=keep", "ci-old orders ci-app:1 store"),
    ("label=keep=true", "ci-cache"),
    ("label!=keep=true -store", "ci-old orders ci-app:1"),
    ("-label=keep ci", "ci-old"),
    ("label!=a.test/note=\"ci cache\" ci", "ci-old"),
    ("ci -labels.a.test/note:*", "ci-old"),
    ("label!=password=x kind:volume", "ci-old ci-cache"),
    ("name=ci", ""),
    ("name=orders", "orders"),
    ("name:/^(store|a b)$/", "store"),
    ("-shop", "ci-old ci-cache orders store"),
    ("-postgres", "ci-old ci-cache orders ci-app:1"),
    ("data OR db OR postgres", ""),
    ("id:0123456789ab", "ci-app:1"),
    ("-id:0123", "ci-old ci-cache orders store"),
    ("-size:>1GB", "ci-old"),
    ("until=24h", "ci-old"),
    ("until=999999999", "ci-old"),
    ("store OR ci until:24h", "ci-old"),
    ("dangling=true", "ci-old ci-cache orders"),
    ("(orders)OR(store)", "orders store"),
    ("label=keep\tOR\torders", "ci-cache orders"),
    ("NOT (label=keep OR orders) AND ci", "ci-old"),
];

#[test]
fn a_removal_selects_only_what_meets_every_condition() {
    let all = inventory();
    for (filter, expected) in CONDITIONS {
        let [_, removed] = select(&all, &[filter]);
        assert_eq!(
            removed.map(|names| names.join(" ")).as_deref(),
            Ok(expected),
            "{filter}"
        );
    }
}

#[test]
fn adding_a_condition_or_an_exclusion_never_adds_a_target() {
    let (all, mut accepted) = (inventory(), 0);
    for (base, _) in CONDITIONS {
        let before = select(&all, &[base]).map(Result::unwrap);
        for (added, _) in CONDITIONS {
            let (excluded, term) = (
                format!("-({added})"),
                if added.contains("OR") {
                    format!("({added})")
                } else {
                    added.to_owned()
                },
            );
            let texts = [
                format!("{base} {term}"),
                format!("{term} {base}"),
                format!("{base} {excluded}"),
            ];
            let flags = [vec![base, added], vec![added, base], vec![base, &excluded]];
            for filters in flags.into_iter().chain(texts.iter().map(|text| vec![text.as_str()])) {
                let [listed, Ok(removed)] = select(&all, &filters) else {
                    continue;
                };
                let listed = listed.unwrap();
                for (part, whole) in [(&listed, &before[0]), (&removed, &before[1]), (&removed, &listed)] {
                    assert!(
                        part.iter().all(|name| whole.contains(name)),
                        "{filters:?}: {part:?} exceeds {whole:?}"
                    );
                }
                accepted += 1;
            }
        }
    }
    assert!(accepted > 5 * CONDITIONS.len().pow(2), "only {accepted} were accepted");
}

#[test]
fn a_removal_refuses_empty_incomplete_and_ambiguous_forms() {
    let all = inventory();
    let empty = [
        "",
        " ",
        "\"\"",
        "-",
        "label=",
        "label!=",
        "label!=keep=",
        "-name:\"\"",
        "name!=",
        "until=",
    ];
    let incomplete = ["NOT", "OR ci", "ci OR", "ci) OR (store", "-\"ci", "-ci\\"];
    let ambiguous = [
        "label!=keep,name=ci-old",
        "label!=keep=true,a=b",
        "label!=a.test/note=ci cache",
        "label=a.test/note=ci cache",
        "label!=keep*",
        "label!=keep:true",
        "label!=keep='true'",
        "label!=keep==true",
        "label != keep",
        "-name:orders,store",
        "status!=exited",
        "-labels.kep:*",
        "limit:1",
    ];
    for filter in empty.into_iter().chain(incomplete).chain(ambiguous) {
        for filters in [&[filter][..], &["ci", filter, "old"]] {
            assert!(select(&all, filters)[1].is_err(), "{filters:?}");
        }
    }
}
