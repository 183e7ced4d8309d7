//! Sends new entries and tags to the other nodes, so that they need not verify a failed node's passwords again.
//!
//! Entries travel over the cluster's TLS connections, never through the log, so no snapshot or backup has them. An idle node
//! sends nothing and keeps no connection for this.

use std::{collections::HashMap, convert::Infallible, sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_core::ids::Incarnation;
use mainstay_proto::internal::v1::{
    SharePasswordsRequest, SharePasswordsResponse, password_cache_server::PasswordCache,
};
use tokio::{task::spawn_blocking, time::timeout};
use tonic::{Code, Request, Response, Status};

use super::{KnownPasswords, table::BUCKETS, tags::MAX_OWN};
use crate::{
    cluster::{
        control,
        transport::{CallingNode, Channels, Endpoint},
    },
    runtime::tasks::sleep_aligned,
};

/// A failed node has shared all but what it learned in this time.
const INTERVAL: Duration = Duration::from_secs(2);
/// At most 512 KiB.
const BUCKETS_PER_REQUEST: usize = 1_024;
const TAG_BYTES_PER_REQUEST: usize = 512 * 1024;
// Tags travel in the requests of the buckets, which must suffice for all.
const _: () = assert!(16 * MAX_OWN <= TAG_BYTES_PER_REQUEST * (BUCKETS / BUCKETS_PER_REQUEST));
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How much of this node's cache a peer has.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    table: u64,
    tags: usize,
}

impl KnownPasswords {
    /// Shares entries until it is dropped. A node that starts gets all of them.
    pub async fn share(
        self: Arc<Self>,
        control: control::Handle,
        channels: Arc<Channels>,
    ) -> Result<(), Infallible> {
        let mut sent: HashMap<Incarnation, Option<Version>> = HashMap::new();
        loop {
            sleep_aligned(INTERVAL).await;
            let table = self.table().version();
            let tags = self.tags.version();
            let version = Some(Version { table, tags });
            let (cache, channels, before) = (&*self, &*channels, &sent);
            let sends = serving_peers(&control).into_iter();
            let sends = sends.map(|(incarnation, peer)| async move {
                let since = before.get(&incarnation).copied().flatten();
                if since == version {
                    return (incarnation, version);
                }
                match cache.send(channels, &peer, since).await {
                    // Unimplemented: an earlier release, or a node without a cache.
                    Err(status) if status.code() != Code::Unimplemented => {
                        tracing::debug!(node = peer.name, %status, "cannot share the password cache");
                        (incarnation, since)
                    }
                    _ => (incarnation, version),
                }
            });
            sent = join_all(sends).await.into_iter().collect();
        }
    }

    async fn send(
        &self,
        channels: &Channels,
        peer: &Endpoint,
        since: Option<Version>,
    ) -> Result<(), Status> {
        let client = channels.password_cache(peer);
        let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
        let tags = self.tags.newer_than(since.map_or(0, |since| since.tags));
        let mut tags = tags.chunks(TAG_BYTES_PER_REQUEST);
        for first in (0..BUCKETS).step_by(BUCKETS_PER_REQUEST) {
            let buckets = first..first + BUCKETS_PER_REQUEST;
            let entries = self
                .table()
                .newer_than(since.map(|since| since.table), buckets);
            let tags = tags.next().unwrap_or_default();
            if entries.is_empty() && tags.is_empty() {
                continue;
            }
            let request = SharePasswordsRequest {
                keys: self.keys.load().to_bytes().into(),
                entries: entries.into(),
                tag_key: self.tags.secret.to_vec().into(),
                tags: tags.to_vec().into(),
            };
            let response = timeout(REQUEST_TIMEOUT, client.share_passwords(request)).await;
            response.map_err(|_| Status::deadline_exceeded("no response"))??;
        }
        Ok(())
    }
}

fn serving_peers(control: &control::Handle) -> Vec<(Incarnation, Endpoint)> {
    let (raft, state) = (control.raft(), control.state());
    let members = raft.members().into_iter();
    let peers = members.filter(|member| member.node != raft.node());
    let serving = peers.filter_map(|member| {
        let endpoint = Endpoint {
            name: member.name,
            address: member.address,
        };
        Some((state.node(member.node)?.incarnation?, endpoint))
    });
    serving.collect()
}

/// Takes the entries that other nodes share.
#[derive(Debug)]
pub struct SharedPasswords(pub Arc<KnownPasswords>);

#[tonic::async_trait]
impl PasswordCache for SharedPasswords {
    async fn share_passwords(
        &self,
        request: Request<SharePasswordsRequest>,
    ) -> Result<Response<SharePasswordsResponse>, Status> {
        if CallingNode::of(&request)?.cluster.is_none() {
            return Err(Status::failed_precondition("the caller is not a member"));
        }
        let (cache, shared) = (Arc::clone(&self.0), request.into_inner());
        // Off the threads of Raft, which serve this port.
        let added = spawn_blocking(move || {
            if cache.shares_tags {
                cache.tags.add_shared(&shared.tag_key, &shared.tags);
            }
            cache.add_shared(&shared.keys, &shared.entries);
        });
        added
            .await
            .map_err(|_| Status::unavailable("the node is stopping"))?;
        Ok(Response::new(SharePasswordsResponse {}))
    }
}
