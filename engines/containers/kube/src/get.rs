//! The arguments of `kubectl get`: several types, categories such as `all`, and objects by name.

use std::sync::Arc;

use futures::future::BoxFuture;
use qd_kube_client::{Client, Error as ClientError, List, ListQuery, TableColumn, percent_encode};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    Catalog, Error, ObjectRef, Resource, Scope, Table, Target, column::Measure, describe, discovery, fetch_table,
    metrics, table::RawRow,
};

const TABLE: &str = "application/json;as=Table;g=meta.k8s.io;v=v1";
const NEEDS_NAMESPACE: &str = "an object cannot be read by name across all namespaces: pass its namespace with -n";
/// The categories that Kubernetes itself defines. Other names count as one only if they are no type.
const CATEGORIES: [&str; 2] = ["all", "api-extensions"];

/// The objects that the arguments of `kubectl get` select.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// Each type as typed, with the name of one object or else for all of them.
    items: Vec<(String, Option<String>)>,
    scope: Scope,
    selector: String,
    field_selector: String,
}

impl Selection {
    /// Parses `TYPE[,TYPE…] [NAME…]` or `TYPE/NAME…`. No words select all pods. `selector` is a label selector.
    pub fn parse(words: &[String], scope: &Scope, selector: &str) -> Result<Selection, Error> {
        let invalid = |text: String| Err(Error::Unavailable(text));
        let mut items = Vec::new();
        if words.iter().any(|word| word.contains('/')) {
            for word in words {
                match word.split_once('/') {
                    Some((kind, name)) if !kind.contains(',') => items.push((kind.to_owned(), Some(name.to_owned()))),
                    _ => {
                        return invalid(format!(
                            "invalid argument `{}`: expected TYPE/NAME",
                            word.escape_debug()
                        ));
                    }
                }
            }
        } else {
            let (kinds, names) = words
                .split_first()
                .map_or(("pods", words), |(kinds, names)| (kinds, names));
            for kind in kinds.split(',').filter(|kind| !kind.is_empty()) {
                items.extend(names.iter().map(|name| (kind.to_owned(), Some(name.clone()))));
                items.extend(names.is_empty().then(|| (kind.to_owned(), None)));
            }
        }
        let selection = Selection {
            items,
            scope: scope.clone(),
            selector: selector.to_owned(),
            field_selector: String::new(),
        };
        let names = selection.names();
        if let Some(name) = names
            .iter()
            .find(|name| matches!(**name, "" | "." | "..") || name.contains('/'))
        {
            invalid(format!("invalid name `{}`", name.escape_debug()))
        } else if selection.items.is_empty() || selection.items.iter().any(|(kind, _)| kind.is_empty()) {
            invalid("invalid resource type: it is empty".to_owned())
        } else if !names.is_empty() && !selector.is_empty() {
            invalid("a name cannot be combined with a label selector".to_owned())
        } else {
            Ok(selection)
        }
    }

    /// Adds a field selector, such as `status.phase=Running`. Fails if objects are selected by name.
    pub fn with_field_selector(mut self, selector: &str) -> Result<Selection, Error> {
        if !selector.is_empty() && !self.names().is_empty() {
            return Err(Error::Unavailable(
                "a name cannot be combined with a field selector".to_owned(),
            ));
        }
        selector.clone_into(&mut self.field_selector);
        Ok(self)
    }

    fn target(&self, client: &Client) -> Target {
        Target {
            scope: match &self.scope {
                Scope::Context => Scope::Namespace(client.namespace().to_owned()),
                scope => scope.clone(),
            },
            selector: self.selector.clone(),
            ..Target::default()
        }
    }

    fn query(&self, target: &Target, resource: &Resource, is_table: bool) -> ListQuery {
        ListQuery {
            field_selector: self.field_selector.clone(),
            ..target.query(resource, is_table)
        }
    }

    /// Returns the type as typed, unless several are selected.
    pub fn single_type(&self) -> Option<&str> {
        let (first, _) = self.items.first()?;
        (self.items.iter().all(|(kind, _)| kind == first) && !CATEGORIES.contains(&&**first)).then_some(first)
    }

    /// Returns the names of the selected objects; none if whole types are selected.
    pub fn names(&self) -> Vec<&str> {
        self.items.iter().filter_map(|(_, name)| name.as_deref()).collect()
    }
}

/// The objects of a [`Selection`].
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// The tables, in the order of the arguments. Objects that were selected by name keep that order too.
    pub tables: Vec<Table>,
    /// Whether several types were selected, so that kubectl would put the type before each name.
    pub has_several_types: bool,
    /// The failures to read a type or an object. The tables have the others.
    pub errors: Vec<Error>,
}

/// The table of one object.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ObjectTable {
    column_definitions: Vec<TableColumn>,
    rows: Vec<RawRow>,
}

/// Reads the objects of `selection` once. Fails if a type is unknown or the server cannot be used.
pub fn fetch_selection<'a>(client: &'a Client, selection: &'a Selection) -> BoxFuture<'a, Result<Listing, Error>> {
    Box::pin(async move {
        let mut target = selection.target(client);
        let mut listing = Listing::default();
        if let Some(kind) = selection
            .single_type()
            .filter(|_| selection.names().is_empty() && selection.field_selector.is_empty())
        {
            kind.clone_into(&mut target.resource);
            match fetch_table(client, &target).await {
                Err(Error::UnknownResource { .. }) => {}
                table => {
                    listing.tables.push(table?);
                    return Ok(listing);
                }
            }
        }
        let groups = resolve(client, selection).await?;
        listing.has_several_types = groups.iter().any(|(resource, _)| *resource != groups[0].0);
        for (resource, names) in groups {
            let has_namespace = resource.is_namespaced && target.scope == Scope::All;
            let mut results = Vec::new();
            if names.is_empty() {
                results.push(client.list(&selection.query(&target, &resource, true)).await);
            } else if has_namespace {
                return Err(Error::Unavailable(NEEDS_NAMESPACE.to_owned()));
            }
            for name in &names {
                results.push(read_object(client, &target, &resource, name).await);
            }
            let mut all = None::<List<RawRow>>;
            for result in results {
                match (result, &mut all) {
                    (Ok(list), Some(all)) => all.items.extend(list.items),
                    (Ok(list), None) => all = Some(list),
                    (Err(error @ (ClientError::Unreachable { .. } | ClientError::Unauthorized(_))), _) => {
                        return Err(error.into());
                    }
                    (Err(error), _) => listing.errors.push(error.into()),
                }
            }
            if let Some(all) = all {
                let mut table = Table::new(client, resource, all, has_namespace);
                if !names.is_empty() {
                    let rows = names
                        .iter()
                        .filter_map(|name| table.rows.iter().find(|row| row.name() == *name));
                    table.rows = rows.cloned().collect();
                }
                listing.tables.push(table);
            }
        }
        Ok(listing)
    })
}

/// Like [`fetch_selection`], with the columns of CPU and memory. Fails without the metrics API.
pub fn fetch_usage<'a>(client: &'a Client, selection: &'a Selection) -> BoxFuture<'a, Result<Listing, Error>> {
    Box::pin(async move {
        let mut listing = fetch_selection(client, selection).await?;
        for table in &mut listing.tables {
            if Measure::columns(&table.resource).is_empty() {
                return Err(Error::Unavailable("only pods and nodes have metrics".to_owned()));
            }
            let metrics = Resource {
                group: metrics::GROUP.to_owned(),
                version: "v1beta1".to_owned(),
                ..Resource::clone(&table.resource)
            };
            let sample = metrics::sample(client, &selection.target(client), table, &metrics, false).await;
            let sample = sample.map_err(|error| Error::Unavailable(format!("cannot read the metrics API: {error}")))?;
            table.expect_usage(None);
            table.set_usage(Ok(sample));
        }
        Ok(listing)
    })
}

/// A whole object.
#[derive(Debug, Clone)]
pub struct Manifest {
    /// Its identity.
    pub object: ObjectRef,
    /// Its fields without `managedFields`. The values and annotations of a Secret are masked.
    pub json: Value,
}

impl Manifest {
    fn new(client: &Client, resource: &Arc<Resource>, mut json: Value) -> Self {
        let [namespace, name, uid] =
            ["namespace", "name", "uid"].map(|key| discovery::text(&json["metadata"][key]).to_owned());
        let object = ObjectRef {
            context: client.context().to_owned(),
            resource: Arc::clone(resource),
            namespace,
            name,
            uid,
        };
        // The items of a list lack their type.
        if let Some(fields) = json.as_object_mut() {
            let version = format!("{}/{}", resource.group, resource.version);
            fields
                .entry("apiVersion")
                .or_insert(version.trim_start_matches('/').into());
            fields.entry("kind").or_insert(resource.kind.as_str().into());
        }
        describe::prepare_for_display(&object, &mut json);
        Self { object, json }
    }
}

/// The whole objects of a [`Selection`].
#[derive(Debug, Clone, Default)]
pub struct Manifests {
    /// The objects, in the order of the arguments.
    pub items: Vec<Manifest>,
    /// The failures to read a type or an object.
    pub errors: Vec<Error>,
}

/// Reads the whole objects of `selection` once. Fails if a type is unknown or the server cannot be used.
pub fn fetch_manifests<'a>(client: &'a Client, selection: &'a Selection) -> BoxFuture<'a, Result<Manifests, Error>> {
    Box::pin(async move {
        let (target, mut found) = (selection.target(client), Manifests::default());
        for (resource, names) in resolve(client, selection).await? {
            let (query, mut results) = (selection.query(&target, &resource, false), Vec::new());
            if names.is_empty() {
                results.push(client.list::<Value>(&query).await.map(|list| list.items));
            } else if resource.is_namespaced && target.scope == Scope::All {
                return Err(Error::Unavailable(NEEDS_NAMESPACE.to_owned()));
            }
            for name in names {
                let path = format!("{}/{}", query.path, percent_encode(name));
                results.push(client.get(&path).await.map(|json| vec![json]));
            }
            for result in results {
                match result {
                    Ok(items) => found
                        .items
                        .extend(items.into_iter().map(|json| Manifest::new(client, &resource, json))),
                    Err(error @ (ClientError::Unreachable { .. } | ClientError::Unauthorized(_))) => {
                        return Err(error.into());
                    }
                    Err(error) => found.errors.push(error.into()),
                }
            }
        }
        Ok(found)
    })
}

/// Returns whether the cluster has a resource type or category with this name.
pub fn has_type<'a>(client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move { Ok(discovery::discover(client).await?.expand(name).is_ok()) })
}

/// Returns each run of arguments of one type, with its names.
async fn resolve<'a>(client: &Client, selection: &'a Selection) -> Result<Vec<(Arc<Resource>, Vec<&'a str>)>, Error> {
    let needs_discovery = (selection.items.iter()).any(|(kind, _)| Catalog::default().resolve(kind).is_err());
    let mut found = Catalog::default();
    if needs_discovery {
        found = discovery::discover(client).await?;
    }
    let mut groups = Vec::<(Arc<Resource>, Vec<&str>)>::new();
    for (kind, name) in &selection.items {
        for resource in found.expand(kind)? {
            let is_listed = name.is_none() && groups.iter().any(|(known, _)| *known == resource);
            match groups.last_mut() {
                _ if is_listed => {}
                Some((last, names)) if *last == resource => names.extend(name.as_deref()),
                _ => groups.push((resource, Vec::from_iter(name.as_deref()))),
            }
        }
    }
    Ok(groups)
}

/// Reads one object, which needs only the right to get it.
async fn read_object(
    client: &Client,
    target: &Target,
    resource: &Resource,
    name: &str,
) -> Result<List<RawRow>, ClientError> {
    let list_path = target.query(resource, true).path;
    let (collection, query) = list_path.split_at(list_path.find('?').unwrap_or(list_path.len()));
    let path = format!("{collection}/{}{query}", percent_encode(name));
    let table: ObjectTable = serde_json::from_slice(&client.get_bytes(&path, TABLE).await?)?;
    Ok(List {
        items: table.rows,
        columns: table.column_definitions,
    })
}
