//! The three reads of the Kubernetes API that a node makes from its pod.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use piccolo_schema::limits::NAME_BYTES_MAX;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::CliError;
use crate::http::{exchange_authorized, percent_encoded};
use crate::nodes::Nodes;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a read has failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The process lacks what Kubernetes gives to a pod.
    #[error("{0}: run the node in a pod with automountServiceAccountToken")]
    NoAccount(String),
    /// The object does not exist.
    #[error("Kubernetes has no {0}")]
    NotFound(String),
    /// The service account has no permission, or was deleted.
    #[error("Kubernetes refuses GET {0}: give the pod's service account a role that allows it")]
    Denied(String),
    /// A later attempt may succeed.
    #[error("cannot read the Kubernetes API: {0}")]
    Unavailable(String),
}

/// The part of a `StatefulSet` that a node acts on.
#[derive(Debug)]
pub struct StatefulSet {
    /// The ordinals of the pods that should exist; empty while the set is being deleted.
    pub ordinals: Range<u32>,
    selector: String,
    /// The revision of the current template.
    revision: Option<String>,
}

/// The part of a pod that a node acts on.
#[derive(Debug)]
pub struct Pod {
    /// Its name.
    pub name: String,
    /// It was deleted or evicted, and may still be running.
    pub is_terminating: bool,
    /// The Kubernetes node that runs it.
    pub machine: String,
    /// How long after its deletion it is killed. Another deletion may shorten this.
    pub grace_period: Option<Duration>,
    /// It passes its readiness probe.
    pub is_ready: bool,
    /// It was created from another template than the set's current one.
    pub is_outdated: bool,
}

/// A client with the identity of the pod's service account.
#[derive(Debug)]
pub struct Api {
    server: Nodes,
    token_file: PathBuf,
    namespace: String,
}

impl Api {
    /// The server that the environment names. `account` is the service account's directory.
    ///
    /// # Errors
    ///
    /// A variable or file is missing.
    pub fn from_environment(account: &Path) -> Result<Self, ApiError> {
        let variable = |name| {
            std::env::var(name).map_err(|_| ApiError::NoAccount(format!("{name} is not set")))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let address = format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT")?);
        Ok(Self {
            server: Nodes::at(&address).trusting(account.join("ca.crt")),
            token_file: account.join("token"),
            namespace: read_word(&account.join("namespace"))?,
        })
    }

    /// The pod's namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Reads a set in the pod's namespace.
    ///
    /// # Errors
    ///
    /// Any [`ApiError`].
    pub fn stateful_set(&self, name: &str) -> Result<StatefulSet, ApiError> {
        let name = percent_encoded(name.as_bytes());
        let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{name}", self.namespace);
        let Object::<SetSpec> { metadata, spec, status } = self.fetch(&path)?;
        let replicas = if metadata.deletion_timestamp.is_some() { 0 } else { spec.replicas };
        let labels = spec.selector.match_labels.iter().map(|(key, value)| format!("{key}={value}"));
        Ok(StatefulSet {
            ordinals: spec.ordinals.start..spec.ordinals.start.saturating_add(replicas),
            revision: status.update_revision,
            selector: percent_encoded(labels.collect::<Vec<_>>().join(",").as_bytes()),
        })
    }

    /// Lists the pods that have the set's labels.
    ///
    /// # Errors
    ///
    /// Any [`ApiError`].
    pub fn pods(&self, set: &StatefulSet) -> Result<Vec<Pod>, ApiError> {
        let (namespace, selector) = (&self.namespace, &set.selector);
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}");
        let pod = |Object::<PodSpec> { metadata, spec, status }| Pod {
            name: metadata.name,
            is_terminating: metadata.deletion_timestamp.is_some(),
            machine: spec.node_name,
            grace_period: metadata.deletion_grace_period_seconds.map(Duration::from_secs),
            is_ready: status
                .conditions
                .iter()
                .any(|it| it.r#type == "Ready" && it.status == "True"),
            is_outdated: metadata.labels.get("controller-revision-hash") != set.revision.as_ref(),
        };
        Ok(self.fetch::<PodList>(&path)?.items.into_iter().map(pod).collect())
    }

    /// Whether the pod's namespace is being deleted.
    ///
    /// # Errors
    ///
    /// Any [`ApiError`].
    pub fn is_namespace_deleted(&self) -> Result<bool, ApiError> {
        let namespace: OnlyMetadata =
            self.fetch(&format!("/api/v1/namespaces/{}", self.namespace))?;
        Ok(namespace.metadata.deletion_timestamp.is_some())
    }

    /// Reads a label of a Kubernetes node.
    ///
    /// # Errors
    ///
    /// Any [`ApiError`].
    pub fn machine_label(&self, machine: &str, label: &str) -> Result<Option<String>, ApiError> {
        let mut machine: OnlyMetadata = self.fetch(&format!("/api/v1/nodes/{machine}"))?;
        Ok(machine.metadata.labels.remove(label))
    }

    fn fetch<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        // The kubelet replaces the token before it expires.
        let bearer = format!("Bearer {}", read_word(&self.token_file)?);
        let reply = exchange_authorized(&self.server, Some(&bearer), "GET", path, REQUEST_TIMEOUT)
            .map_err(|error| match error {
                // Their own texts give advice about an admin port.
                CliError::Unreachable { address, reason, .. }
                | CliError::NotANode { address, what: reason } => format!("{address}: {reason}"),
                error => error.to_string(),
            })
            .map_err(ApiError::Unavailable)?;
        match reply.status {
            200 => serde_json::from_slice(&reply.body)
                .map_err(|error| ApiError::Unavailable(format!("{path}: {error}"))),
            401 | 403 => Err(ApiError::Denied(path.into())),
            404 => Err(ApiError::NotFound(path.into())),
            status => Err(ApiError::Unavailable(format!("{path}: status {status}"))),
        }
    }
}

/// Kubernetes allows longer names than gossip does. The end of such a name becomes a hash.
pub fn shortened_name(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.into();
    }
    let hash = format!("~{:08x}", rapidhash::v3::rapidhash_v3(name.as_bytes()) as u32);
    name.chars().take(NAME_BYTES_MAX - hash.len()).chain(hash.chars()).collect()
}

fn read_word(path: &Path) -> Result<String, ApiError> {
    let text = std::fs::read_to_string(path).map(|text| text.trim().to_owned());
    text.map_err(|error| ApiError::NoAccount(format!("{}: {error}", path.display())))
}

#[derive(Deserialize)]
struct Object<Spec> {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: ObjectStatus,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct ObjectStatus {
    update_revision: Option<String>,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
    status: String,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    deletion_timestamp: Option<String>,
    deletion_grace_period_seconds: Option<u64>,
    labels: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct SetSpec {
    replicas: u32,
    selector: Selector,
    #[serde(default)]
    ordinals: Ordinals,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Selector {
    match_labels: BTreeMap<String, String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Ordinals {
    start: u32,
}

#[derive(Deserialize)]
struct PodList {
    items: Vec<Object<PodSpec>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: String,
}

#[derive(Deserialize)]
struct OnlyMetadata {
    metadata: Metadata,
}
