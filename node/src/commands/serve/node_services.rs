//! What the API needs of the shards and of other nodes, put together: connection log, activity, publishing.

use std::{path::Path, sync::Arc};

use mainstay_api::{DataPublisher, NotPublished};
use mainstay_core::shard::{ApiPublishError, Submission};
use mainstay_server::{
    cluster::{
        control,
        monitoring::{self, ActivitySource, ClientSource, Observer, TokenUses, TrafficSource},
        raft,
        transport::{Channels, Endpoint},
    },
    config::Config,
    mqtt::shards::{self, PublishError},
    runtime::tasks::Tasks,
    storage::connection_log,
};

use crate::commands::serve::Error;

/// Starts the connection log of this node.
pub(super) fn open_log(
    config: &Config,
    data: &Path,
    tasks: &Tasks,
) -> Result<
    (
        connection_log::ConnectionLogStore,
        connection_log::EventSink,
    ),
    Error,
> {
    let options = connection_log::Options {
        folder: data.join("connection-log"),
        max_bytes: config.connection_log.max_bytes,
    };
    connection_log::ConnectionLogStore::spawn(tasks, options).map_err(|source| Error::Start {
        what: "connection log",
        source,
    })
}

/// Publishes for the API through the shards.
#[derive(Debug)]
pub(super) struct ThroughShards(pub(super) shards::Publisher);

#[tonic::async_trait]
impl DataPublisher for ThroughShards {
    async fn submit(&self, submission: Submission) -> Result<(), NotPublished> {
        self.0
            .submit_with_timeout(submission)
            .await
            .map_err(not_published)
    }

    async fn submit_all(
        &self,
        submissions: Vec<Submission>,
    ) -> Result<Vec<Result<(), NotPublished>>, (usize, NotPublished)> {
        match self.0.submit_all(submissions.into()).await {
            Ok(results) => Ok(results
                .into_iter()
                .map(|one| one.map_err(not_published))
                .collect()),
            Err((index, error)) => Err((index, not_published(error))),
        }
    }
}

fn not_published(error: PublishError) -> NotPublished {
    let PublishError::Unpublished(why) = error else {
        return NotPublished::Unavailable;
    };
    match why {
        ApiPublishError::BadTopic | ApiPublishError::Denied => NotPublished::NotAllowed,
        ApiPublishError::TooLarge => NotPublished::TooLong,
        ApiPublishError::OverQuota => NotPublished::OverQuota,
        ApiPublishError::DiskFull => NotPublished::DisksFull,
        ApiPublishError::RetainedFull => NotPublished::RetainedFull,
        ApiPublishError::Overloaded => NotPublished::Overloaded,
        ApiPublishError::Unavailable => NotPublished::Unavailable,
    }
}

/// What this node knows of its clients and callers.
pub(super) struct Sources {
    pub(super) log: connection_log::ConnectionLogStore,
    pub(super) activity: Arc<dyn ActivitySource>,
    pub(super) traffic: Arc<dyn TrafficSource>,
    pub(super) token_uses: TokenUses,
    pub(super) clients: Arc<dyn ClientSource>,
    pub(super) connections: Arc<dyn monitoring::ConnectionSource>,
    pub(super) process: Arc<dyn monitoring::NodeSource>,
    pub(super) topics: Arc<dyn monitoring::TopicSource>,
}

/// Lets the log follow the catalog, and gathers from all members.
pub(super) fn observer(
    sources: Sources,
    channels: Arc<Channels>,
    raft: &raft::RaftHandle,
    control: &control::Handle,
) -> Observer {
    let Sources {
        log,
        activity,
        traffic,
        token_uses,
        clients,
        connections,
        process,
        topics,
    } = sources;
    log.set_rule(control.connection_log_rule());
    let (members, nodes) = (raft.clone(), control.clone());
    let peers = move || {
        let state = nodes.state();
        let others = members.members().into_iter();
        let others = others.filter(|member| member.node != members.node());
        let peer = |member: raft::Member| monitoring::MonitoredNode {
            node: member.node,
            up: state
                .node(member.node)
                .is_some_and(|node| node.incarnation.is_some()),
            endpoint: Endpoint {
                name: member.name,
                address: member.address,
            },
        };
        others.map(peer).collect()
    };
    Observer::new(monitoring::Parts {
        node: raft.node(),
        log,
        activity,
        traffic,
        token_uses,
        clients,
        connections,
        process,
        topics,
        channels,
        peers: Arc::new(peers),
    })
}
