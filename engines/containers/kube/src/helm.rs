//! Helm's releases as a kind of their own. Helm stores each revision of a release in a Secret.

use std::{collections::BTreeMap, io::Read};

use base64::{Engine, engine::general_purpose::STANDARD};
use qd_kube_client::{Client, List, ListQuery, TableColumn, WatchEvent, percent_encode};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::{
    Description, Error, Fact, ObjectRef, Resource,
    age::{self, format_age},
    json::nullable,
    metadata::Metadata,
    table::RawRow,
};

/// The name by which a [`Target`](crate::Target) selects Helm's releases.
pub const HELM_RELEASES: &str = "helm";
const GROUP: &str = "helm.sh";
const SECRET_PREFIX: &str = "sh.helm.release.v1.";
const MAX_RELEASE_BYTES: u64 = 64 << 20;
/// The title, type and priority of each column.
const COLUMNS: [(&str, &str, i32); 7] = [
    ("Name", "string", 0),
    ("Revision", "integer", 0),
    ("Status", "string", 0),
    ("Updated", "date", 0),
    ("Chart", "string", 0),
    ("App Version", "string", 0),
    ("Description", "string", 1),
];

impl Resource {
    pub(crate) fn helm_releases() -> Resource {
        Resource {
            name: "releases".to_owned(),
            kind: "Release".to_owned(),
            group: GROUP.to_owned(),
            version: String::new(),
            short_names: Vec::new(),
            is_namespaced: true,
        }
    }

    /// Returns whether it stands for Helm's releases, which the API server does not know as objects.
    pub fn is_helm_release(&self) -> bool {
        self.group == GROUP && self.version.is_empty()
    }
}

/// The parts of a stored release that are shown. Its values and manifest may hold secrets, and are not kept.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Release {
    #[serde(deserialize_with = "nullable")]
    info: ReleaseInfo,
    #[serde(deserialize_with = "nullable")]
    chart: Chart,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ReleaseInfo {
    status: String,
    description: String,
    last_deployed: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Chart {
    #[serde(deserialize_with = "nullable")]
    metadata: ChartMetadata,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ChartMetadata {
    name: String,
    version: String,
    app_version: String,
}

/// Reads the `data` of a Secret. Decoding it at once keeps a list of large releases small.
pub(crate) fn release_in<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Box<Release>>, D::Error> {
    Ok(Value::deserialize(input)?["release"].as_str().and_then(decode))
}

/// Decodes JSON that is usually compressed, and is then encoded by Helm and again by the API server.
fn decode(text: &str) -> Option<Box<Release>> {
    let mut bytes = STANDARD.decode(STANDARD.decode(text).ok()?).ok()?;
    if bytes.starts_with(&[0x1f, 0x8b]) {
        let compressed = std::mem::take(&mut bytes);
        let mut reader = flate2::read::GzDecoder::new(&*compressed).take(MAX_RELEASE_BYTES);
        reader.read_to_end(&mut bytes).ok()?;
    }
    serde_json::from_slice(&bytes).ok()
}

/// Selects the Secrets of releases. An empty `namespace` selects all, and `labels` may be empty.
fn secrets(namespace: &str, labels: &[&str]) -> ListQuery {
    let path = match namespace {
        "" => "/api/v1/secrets?includeObject=Object".to_owned(),
        name => format!(
            "/api/v1/namespaces/{}/secrets?includeObject=Object",
            percent_encode(name)
        ),
    };
    let labels = labels.iter().copied().filter(|term| !term.is_empty());
    ListQuery {
        path,
        label_selector: Vec::from_iter(labels.chain(["owner=helm"])).join(","),
        field_selector: "type=helm.sh/release.v1".to_owned(),
        table: true,
    }
}

/// Selects the revisions that can be the latest of their release.
pub(crate) fn query(namespace: &str, labels: &str) -> ListQuery {
    secrets(namespace, &[labels, "status!=superseded"])
}

/// The revisions of releases, by namespace, name and number.
#[derive(Default)]
pub(crate) struct ReleaseIndex(BTreeMap<(String, String, u64), Box<Release>>);

impl ReleaseIndex {
    fn update(&mut self, secret: RawRow, is_deleted: bool) {
        let Metadata { namespace, name, .. } = secret.object.metadata;
        let parts = name.strip_prefix(SECRET_PREFIX).and_then(|rest| rest.rsplit_once(".v"));
        let Some((name, Ok(number))) = parts.map(|(name, number)| (name.to_owned(), number.parse())) else {
            return;
        };
        if is_deleted {
            self.0.remove(&(namespace, name, number));
            return;
        }
        let release = secret.object.release.unwrap_or_else(|| {
            let mut release = Box::<Release>::default();
            "unknown".clone_into(&mut release.info.status);
            "invalid release data in its Secret".clone_into(&mut release.info.description);
            release
        });
        self.0.insert((namespace, name, number), release);
    }

    pub(crate) fn from_secrets(secrets: List<RawRow>) -> ReleaseIndex {
        let mut index = ReleaseIndex::default();
        secrets.items.into_iter().for_each(|secret| index.update(secret, false));
        index
    }

    /// Converts a change of the Secrets into a new list of releases.
    pub(crate) fn observe(&mut self, change: WatchEvent<RawRow>) -> WatchEvent<RawRow> {
        match change {
            WatchEvent::Replaced(secrets) => *self = ReleaseIndex::from_secrets(secrets),
            WatchEvent::Applied(secret) => self.update(secret, false),
            WatchEvent::Deleted(secret) => self.update(secret, true),
            failure @ WatchEvent::Failed { .. } => return failure,
        }
        WatchEvent::Replaced(self.latest())
    }

    /// Returns a row for the latest revision of each release, as `helm list --all` does.
    pub(crate) fn latest(&self) -> List<RawRow> {
        let (mut items, mut revisions) = (Vec::new(), self.0.iter().peekable());
        while let Some(((namespace, name, number), release)) = revisions.next() {
            if (revisions.peek()).is_some_and(|(next, _)| next.0 == *namespace && next.1 == *name) {
                continue;
            }
            let Release { info, chart } = &**release;
            let cells = vec![
                json!(name),
                json!(number),
                json!(info.status),
                json!(release.age()),
                json!(release.chart_name()),
                json!(chart.metadata.app_version),
                json!(info.description),
            ];
            let metadata = Metadata {
                namespace: namespace.clone(),
                name: name.clone(),
                creation_timestamp: info.last_deployed.clone(),
                ..Metadata::default()
            };
            items.push(RawRow::new(cells, metadata));
        }
        let column = |(name, data_type, priority): (&str, &str, i32)| TableColumn {
            name: name.to_owned(),
            data_type: data_type.to_owned(),
            priority,
        };
        List {
            items,
            columns: COLUMNS.map(column).into(),
        }
    }
}

impl Release {
    fn age(&self) -> String {
        let time = self.info.last_deployed.as_deref().and_then(age::parse_time);
        time.map_or("<unknown>".to_owned(), |time| format_age(age::now().since(time)))
    }

    fn chart_name(&self) -> String {
        match &self.chart.metadata {
            chart if chart.name.is_empty() => "<unknown>".to_owned(),
            chart => format!("{}-{}", chart.name, chart.version),
        }
    }
}

/// Returns the history of a release, newest first.
pub(crate) async fn describe(client: &Client, target: &ObjectRef) -> Result<Description, Error> {
    let query = secrets(&target.namespace, &[&format!("name={}", target.name)]);
    let index = ReleaseIndex::from_secrets(client.list(&query).await?);
    let facts = index.0.iter().rev().map(|((.., number), release)| {
        let (info, age, chart) = (&release.info, release.age(), release.chart_name());
        Fact {
            label: "revision",
            value: format!("{number}: {}, {age} ago, {chart}: {}", info.status, info.description),
            is_problem: info.status == "failed",
        }
    });
    if index.0.is_empty() {
        return Err(Error::Unavailable(format!("{} not found", target.label())));
    }
    Ok(Description {
        facts: facts.collect(),
        events: Ok(Vec::new()),
        yaml: "# A release's values and manifest may hold secrets. `helm get` prints them.".to_owned(),
    })
}
