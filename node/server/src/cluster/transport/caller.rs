//! Who calls: the node name that a call claims, checked against the certificate of its connection.
//!
//! The client side stamps each call, the server side verifies it before any handler runs.

use rustls::pki_types::CertificateDer;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
};

use super::{
    cluster_id::{ClusterId, SharedClusterId},
    foreign_nodes::ForeignNode,
    identity::Credentials,
    metrics::Refusal,
    node_names::names,
};
use crate::runtime::logging::Throttle;

const NODE: &str = "mainstay-node";
const CLUSTER: &str = "mainstay-cluster";
/// Between the words of every refusal of another cluster, and what follows for a caller of a former one.
const RECOVERED: &str = ": cluster ";
/// Callers that were refused.
static REFUSED: Throttle = Throttle::per_minute();

/// Has a call claim a cluster, where its channel names none.
pub(crate) fn claim_cluster<T>(request: &mut Request<T>, cluster: &ClusterId) {
    if let Ok(value) = cluster.as_str().parse() {
        request.metadata_mut().insert(CLUSTER, value);
    }
}

/// What a refusal says to a node whose cluster was recovered without it: as what, and what to do.
pub(crate) fn said_of_recovery(answer: &str) -> Option<&str> {
    let more = answer.strip_prefix(Refusal::OtherCluster.answer()?)?;
    more.starts_with(RECOVERED).then(|| &more[": ".len()..])
}

/// The node behind a call, proven by its certificate; an extension of every request that a handler sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallingNode {
    pub name: String,
    /// The cluster that it belongs to, if it belongs to one.
    pub cluster: Option<ClusterId>,
}

impl CallingNode {
    /// The caller of a request that passed the server's check.
    ///
    /// # Errors
    ///
    /// `unauthenticated`, if the service runs without the check.
    pub fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        request
            .extensions()
            .get::<Self>()
            .cloned()
            .ok_or_else(|| Status::unauthenticated("the caller was not verified"))
    }
}

/// Puts this node's name and cluster on each call.
#[derive(Clone, Debug)]
pub struct Stamp {
    name: MetadataValue<Ascii>,
    cluster_id: SharedClusterId,
}

impl Stamp {
    /// `None` if the name is not printable ASCII.
    pub(super) fn new(name: &str, cluster_id: SharedClusterId) -> Option<Self> {
        Some(Self {
            name: name.parse().ok()?,
            cluster_id,
        })
    }
}

impl Interceptor for Stamp {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(NODE, self.name.clone());
        if let Some(cluster) = self.cluster_id.get()
            && let Ok(value) = cluster.as_str().parse()
        {
            request.metadata_mut().insert(CLUSTER, value);
        }
        Ok(request)
    }
}

/// Refuses a call whose certificate does not name the node that it claims, and a call from another cluster.
#[derive(Clone, Debug)]
pub(super) struct Verify {
    pub(super) cluster_id: SharedClusterId,
    pub(super) credentials: Credentials,
}

impl Verify {
    /// The node that claims a name and a cluster, if the certificates of its connection and this node agree.
    ///
    /// # Errors
    ///
    /// `permission_denied` for another name, `failed_precondition` for another cluster, `invalid_argument` for what
    /// is no cluster.
    pub(super) fn caller(
        &self,
        certificates: &[CertificateDer<'_>],
        name: &str,
        cluster: Option<&str>,
    ) -> Result<CallingNode, Status> {
        let own = certificates.first();
        if !own.is_some_and(|own| names(own, name, self.credentials.domain())) {
            Refusal::OtherName.count();
            if let Some(left_out) = REFUSED.take(name) {
                tracing::warn!(
                    claimed = name,
                    left_out,
                    "call refused: the certificate names another node"
                );
            }
            let answer = Refusal::OtherName.answer().unwrap_or_default();
            return Err(Status::permission_denied(answer));
        }
        CallingNode::of_cluster(&self.cluster_id, name, cluster)
    }
}

impl CallingNode {
    /// The caller of a request in the Raft simulation, which has no certificates.
    #[cfg(test)]
    pub(crate) fn simulated(
        ours: &SharedClusterId,
        headers: &http::HeaderMap,
    ) -> Result<Self, Status> {
        let text = |key| {
            headers
                .get(key)
                .map(|value: &http::HeaderValue| value.to_str().unwrap())
        };
        Self::of_cluster(ours, text(NODE).unwrap(), text(CLUSTER))
    }

    /// Refuses a caller that claims another cluster than this node's.
    fn of_cluster(
        cluster_id: &SharedClusterId,
        name: &str,
        cluster: Option<&str>,
    ) -> Result<Self, Status> {
        let malformed = |_| Status::invalid_argument("the cluster id is malformed");
        let cluster: Option<ClusterId> = cluster
            .map(|id| id.parse().map_err(malformed))
            .transpose()?;
        if let (Some(theirs), Some(ours)) = (&cluster, cluster_id.get())
            && *theirs != ours
        {
            Refusal::OtherCluster.count();
            cluster_id.foreign().insert(ForeignNode::Caller {
                name: name.to_owned(),
                cluster: theirs.to_string(),
            });
            let answer = Refusal::OtherCluster.answer().unwrap_or_default();
            if cluster_id.replaces(theirs) {
                if let Some(left_out) = REFUSED.take(name) {
                    tracing::error!(
                        node = name,
                        cluster = %theirs,
                        left_out,
                        "call refused: the node has data from before this cluster was recovered, and may be serving clients separately; stop it, and start it with an empty data directory"
                    );
                }
                return Err(Status::failed_precondition(format!(
                    "{answer}{RECOVERED}{theirs} was recovered as {ours}; empty the data directory of the node that calls"
                )));
            }
            if let Some(left_out) = REFUSED.take(name) {
                tracing::warn!(
                    node = name,
                    cluster = %theirs,
                    left_out,
                    "call refused: the node belongs to another cluster; to join this one, start it with an empty data directory"
                );
            }
            return Err(Status::failed_precondition(answer));
        }
        Ok(CallingNode {
            name: name.to_owned(),
            cluster,
        })
    }
}

impl Interceptor for Verify {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let name = text(&request, NODE)?
            .ok_or_else(|| Status::unauthenticated("the call names no node"))?
            .to_owned();
        let certificates = request
            .peer_certs()
            .ok_or_else(|| Status::unauthenticated("the connection has no client certificate"))?;
        let cluster = text(&request, CLUSTER)?;
        let caller = self.caller(&certificates, &name, cluster)?;
        request.extensions_mut().insert(caller);
        Ok(request)
    }
}

fn text<'a>(request: &'a Request<()>, key: &str) -> Result<Option<&'a str>, Status> {
    request
        .metadata()
        .get(key)
        .map(MetadataValue::to_str)
        .transpose()
        .map_err(|_| Status::invalid_argument("metadata is not printable ASCII"))
}
