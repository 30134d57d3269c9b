//! The losses and delays that plans report.

use qd_kube::{BudgetCheck, Change, ChangePlan, Error, Operation, Reply};
use serde_json::{Value, json};

use crate::{
    engine::{run, start, table, until},
    operations::list,
    server::{Response, Server, ok, status},
};

/// Runs an operation in a new cluster, whose only object of the kind `GROUP/PLURAL` is `object`, named `db`.
async fn operate(
    kind: &str,
    object: &Value,
    routes: &[(&str, Response)],
    operation: Operation,
) -> Result<Reply, Error> {
    let (server, (group, plural), mut object) = (Server::start(), kind.split_once('/').unwrap(), object.clone());
    (object["metadata"]["name"], object["metadata"]["uid"]) = (json!("db"), json!("uid-db"));
    let entry = json!({"name": plural, "kind": "Object", "namespaced": true, "verbs": ["list"]});
    let groups = [json!({"metadata": {"name": group}, "versions": [{"version": "v1", "resources": [entry]}]})];
    server.route("/api/v1 ", [ok(&json!({"resources": []}))]);
    server.route("/apis ", [ok(&json!({"items": groups}))]);
    server.route("watch=true", [Response::Open(String::new())]);
    server.route(&format!("/{plural}?"), [table(&["Name"], &[&["db"]])]);
    for (pattern, response) in routes {
        server.route(pattern, [response.clone()]);
    }
    server.route(&format!("/{plural}/db"), [ok(&object)]);
    let (_supervisor, engine) = start(&server, plural, false);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    run(&engine, &table, operation).await
}

async fn plan(set: &Value, routes: &[(&str, Response)], change: Change) -> ChangePlan {
    match operate("apps/statefulsets", set, routes, Operation::Plan(change)).await {
        Ok(Reply::ChangePlan(plan)) => plan,
        other => panic!("{other:?}"),
    }
}

fn stateful_set(when_scaled: &str, when_deleted: &str) -> Value {
    json!({"spec": {
        "replicas": 3, "ordinals": {"start": 5}, "volumeClaimTemplates": [{"metadata": {"name": "pg"}}],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": when_scaled, "whenDeleted": when_deleted},
    }})
}

#[tokio::test]
async fn scaling_down_names_the_deleted_claims_and_deletes_no_unannounced_ones() {
    let deleting = stateful_set("Delete", "Retain");
    let down = plan(&deleting, &[], Change::Scale(1)).await;
    assert!(
        down.deletes_volumes && down.notes[0].ends_with(": pg-db-6, pg-db-7."),
        "{down:?}"
    );
    assert!(plan(&deleting, &[], Change::Scale(5)).await.notes.is_empty());
    let harmless = plan(&stateful_set("Retain", "Delete"), &[], Change::Scale(1)).await;
    assert!(harmless.notes.is_empty() && !harmless.deletes_volumes);
    let result = operate("apps/statefulsets", &deleting, &[], Operation::Apply(harmless)).await;
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("has changed since the question")
    );
}

#[tokio::test]
async fn an_undo_names_what_it_changes_without_the_values() {
    let env = |pairs: [(&str, &str); 3]| pairs.map(|(name, value)| json!({"name": name, "value": value}));
    let old = json!({"name": "app", "env": env([("SAME", "1"), ("DB_URL", "a"), ("OLD", "1")])});
    let new = json!({"name": "app", "env": env([("SAME", "1"), ("DB_URL", "b"), ("NEW", "1")]), "args": ["x"]});
    let revision = json!({
        "metadata": {"ownerReferences": [{"controller": true, "uid": "uid-db"}]},
        "revision": 1, "data": {"spec": {"template": {"spec": {"containers": [old]}}}},
    });
    let spec = json!({"containers": [new, {"name": "proxy"}], "volumes": [{"name": "cache", "emptyDir": {}}]});
    let set = json!({"spec": {"template": {"spec": spec}}});
    let undo = plan(
        &set,
        &[("/controllerrevisions", list(&[revision]))],
        Change::Undo(Some(1)),
    )
    .await;
    assert_eq!(
        undo.notes,
        [
            "In container app, it removes env NEW; changes env DB_URL; adds env OLD; removes args.",
            "In the pod, it removes container proxy; removes volume cache.",
            "A removed pod loses the data in cache (emptyDir).",
        ]
    );
}

#[tokio::test]
async fn a_deletion_names_what_goes_with_it_and_what_delays_it() {
    let claim = |name: &str, owner: &str| json!({"metadata": {"name": name, "ownerReferences": [{"uid": owner}]}});
    let volume = json!({"metadata": {"name": "v1"}, "spec": {"persistentVolumeReclaimPolicy": "Delete"}});
    let mounts = [json!({"persistentVolumeClaim": {"claimName": "db"}})];
    let routes = [
        (
            "/persistentvolumeclaims?",
            list(&[claim("own", "uid-db"), claim("other", "x")]),
        ),
        ("/persistentvolumes/v1", ok(&volume)),
        (
            "/pods?",
            list(&[json!({"metadata": {"name": "web"}, "spec": {"volumes": mounts}})]),
        ),
    ];
    let bound = |volume: &str| json!({"spec": {"volumeName": volume}});
    let cases = [
        (
            "apps/statefulsets",
            stateful_set("Retain", "Delete"),
            &routes[..],
            ": own.",
            true,
        ),
        (
            "apps/statefulsets",
            stateful_set("Retain", "Delete"),
            &[],
            "pg-db-7. Cannot check",
            true,
        ),
        (
            "apps/statefulsets",
            stateful_set("Delete", "Retain"),
            &routes,
            "Its pods",
            false,
        ),
        ("example.test/databases", json!({}), &routes, ": own.", true),
        ("/namespaces", json!({}), &routes, ": own, other.", true),
        (
            "/persistentvolumeclaims",
            bound("v1"),
            &routes,
            "is lost (reclaim policy Delete). It waits for the pods that use it: web.",
            true,
        ),
        ("/persistentvolumeclaims", bound("v2"), &routes, "v2 may be lost", true),
        (
            "/pods",
            json!({"metadata": {"finalizers": ["a/b"]}}),
            &[],
            "not come back. It waits for its finalizers: a/b.",
            false,
        ),
    ];
    let checks = cases.map(async |(kind, object, routes, expected, deletes_volumes)| {
        let Ok(Reply::DeletionPlan(plan)) = operate(kind, &object, routes, Operation::PlanDelete(Vec::new())).await
        else {
            panic!("no plan for {kind}")
        };
        assert!(
            plan.notes.join(" ").contains(expected) && plan.deletes_volumes == deletes_volumes,
            "{plan:?}"
        );
        let unplanned = operate(kind, &object, routes, Operation::DeleteUnplanned).await;
        assert_eq!(unplanned.is_err(), deletes_volumes, "{kind}");
    });
    futures::future::join_all(checks).await;
}

#[tokio::test]
async fn a_drain_plan_has_the_budgets_that_will_block() {
    let pod = |namespace: &str, app: &str, phase: &str, ready: &str| {
        let status = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}]});
        json!({"metadata": {"namespace": namespace, "labels": {"app": app}}, "status": status})
    };
    let budget = |name: &str, apps: &[&str]| {
        json!({
            "metadata": {"namespace": "shop", "name": name},
            "spec": {"selector": {"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]}},
            "status": {"disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2},
        })
    };
    let limited = BudgetCheck::Limited {
        budget: "quorum".to_owned(),
        allowed: 1,
        needed: 2,
    };
    let (pods, expected): (Vec<_>, Vec<_>) = [
        (pod("shop", "db", "Running", "True"), limited.clone()),
        (pod("shop", "db", "Running", "True"), limited),
        (pod("shop", "db", "Running", "False"), BudgetCheck::Allowed),
        (pod("shop", "db", "Pending", "True"), BudgetCheck::Allowed),
        (pod("shop", "web", "Running", "True"), BudgetCheck::Allowed),
        (
            pod("shop", "api", "Running", "True"),
            BudgetCheck::Overlapping(vec!["a".to_owned(), "b".to_owned()]),
        ),
        (
            pod("team", "db", "Running", "True"),
            BudgetCheck::Unknown("forbidden (403): no".to_owned()),
        ),
    ]
    .into_iter()
    .unzip();
    let budgets = [
        budget("quorum", &["db"]),
        budget("front", &["web"]),
        budget("a", &["api"]),
        budget("b", &["api"]),
    ];
    let routes = [
        ("/pods?", list(&pods)),
        ("/shop/poddisruptionbudgets", list(&budgets)),
        ("/poddisruptionbudgets", status(403, "no")),
    ];
    let Ok(Reply::DrainPlan(plan)) = operate("/nodes", &json!({}), &routes, Operation::PlanDrain).await else {
        panic!("no plan")
    };
    assert_eq!(Vec::from_iter(plan.into_iter().map(|pod| pod.budget)), expected);
}
