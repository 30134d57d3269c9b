//! The name and the identity of an object.

use std::{fmt, sync::Arc};

use qd_kube_client::{Client, percent_encode};
use serde_json::Value;

use crate::{Error, Resource, discovery::text};

/// The kind, namespace and name of an object, which need not exist. It is displayed as `deployment/web`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// The kind in lower case, such as `deployment`.
    pub kind: String,
    /// The namespace; empty for a cluster-wide object.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl ObjectName {
    pub(crate) fn new(kind: &str, namespace: &str, name: &str) -> ObjectName {
        ObjectName {
            kind: kind.to_lowercase(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

/// The identity of an object. A later object with the same name is a different one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRef {
    /// The context in which it was listed.
    pub context: String,
    /// Its kind.
    pub resource: Arc<Resource>,
    /// Its namespace; empty for a cluster-wide object.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

impl ObjectRef {
    /// Returns `KIND/NAME`, such as `pod/web-0`.
    pub fn label(&self) -> String {
        format!("{}/{}", self.resource.kind.to_lowercase(), self.name)
    }

    /// Returns the name that findings give it.
    pub fn object_name(&self) -> ObjectName {
        ObjectName::new(&self.resource.kind, &self.namespace, &self.name)
    }

    /// Returns its path in the API.
    pub fn path(&self) -> String {
        format!("{}/{}", self.resource.path(&self.namespace), percent_encode(&self.name))
    }

    pub(crate) fn replaced(&self) -> Error {
        Error::Unavailable(format!(
            "{} was replaced by another object with the same name",
            self.label()
        ))
    }

    pub(crate) async fn read(&self, client: &Client) -> Result<Value, Error> {
        let object = client.get(&self.path()).await?;
        if text(&object["metadata"]["uid"]) == self.uid {
            Ok(object)
        } else {
            Err(self.replaced())
        }
    }
}
