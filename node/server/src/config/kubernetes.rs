//! What a node that runs as a pod knows of its StatefulSet. The chart sets it by variables.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What stands for the number of a pod.
pub(super) const ORDINAL: &str = "{ordinal}";

/// `[kubernetes]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Kubernetes {
    /// Name of the StatefulSet that this pod belongs to. An empty node then waits for the StatefulSet's current pods instead of
    /// `cluster.seeds`, and does not bootstrap a cluster while a pod that has not started has a volume. A pod that is terminated
    /// by a scale-down leaves the cluster. Requires `kubernetes.pod_address` and a ServiceAccount that may `get` the StatefulSet
    /// and its PersistentVolumeClaims, `data-POD`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stateful_set: Option<String>,
    /// The `host:port` at which other nodes reach a pod; `{ordinal}` is replaced by the pod's ordinal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_address: Option<String>,
    /// DNS domain of the pods. A peer certificate may then be issued for `NAME.DOMAIN` instead of `node.name`, or for `*.DOMAIN`
    /// to cover all pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Directory with the ServiceAccount's `token`, `ca.crt` and `namespace`. Default:
    /// /var/run/secrets/kubernetes.io/serviceaccount.
    pub service_account: PathBuf,
}

impl Default for Kubernetes {
    fn default() -> Self {
        Self {
            stateful_set: None,
            pod_address: None,
            domain: None,
            service_account: "/var/run/secrets/kubernetes.io/serviceaccount".into(),
        }
    }
}

impl Kubernetes {
    /// Name and address of the pod of a number; nothing if this node is no pod of a StatefulSet that is named.
    pub(crate) fn pod(&self, ordinal: u32) -> Option<(String, String)> {
        let (set, address) = (self.stateful_set.as_ref()?, self.pod_address.as_ref()?);
        let address = address.replace(ORDINAL, &ordinal.to_string());
        Some((format!("{set}-{ordinal}"), address))
    }

    /// The number of the pod that has this name.
    pub fn ordinal(&self, name: &str) -> Option<u32> {
        let number = name.strip_prefix(self.stateful_set.as_ref()?)?;
        let number = number.strip_prefix('-')?.parse().ok()?;
        // Not `+1` or `01`.
        (self.pod(number)?.0 == name).then_some(number)
    }
}
