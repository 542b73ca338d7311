//! Requests and responses about the members of a cluster.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    node::{Cluster, HostView},
    shape,
    work::RemoteWorker,
};

/// A request to change the members or the leader.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeMembers {
    /// The kind of change.
    #[schemars(with = "shape::MemberAction")]
    pub action: String,
    /// The node's number. Only `transfer_leadership` may omit it.
    #[schemars(with = "Option<shape::NodeNumber>")]
    #[serde(default)]
    pub node: Option<u64>,
    /// For `add` and `replace`: `HOST`, or `HOST:HTTP:RAFT:STORE` with other ports.
    #[serde(default)]
    pub address: Option<String>,
}

/// The progress of a change of the members or the leader.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub struct ChangeProgress {
    /// The reason why the change is not complete yet; null once it is.
    pub pending: Option<String>,
}

/// A member's own report of its state.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// Its view of the cluster.
    pub cluster: Cluster,
    /// Its worker and its host.
    pub host: HostView,
    /// The remote workers that have made contact with it.
    pub workers: Vec<RemoteWorker>,
    /// Problems that need an administrator, although the node may be ready.
    pub problems: Vec<String>,
    /// The URLs of the repositories in its configuration.
    pub repositories: Vec<String>,
    /// The settings that all members should share, each as its value or a digest.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The name that its cluster got when it was founded or restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
}

impl MemberReport {
    /// Creates a report without remote workers, problems and repositories.
    pub const fn new(cluster: Cluster, host: HostView) -> Self {
        Self {
            cluster,
            host,
            workers: Vec::new(),
            problems: Vec::new(),
            repositories: Vec::new(),
            settings: BTreeMap::new(),
            cluster_name: None,
        }
    }
}
