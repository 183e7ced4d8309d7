//! Asks the other members of a cluster that seems lost whether one of them runs.
//!
//! Called by `commands::recover`: a cluster that is recovered beside one that lives would split its clients in two.

use std::time::Duration;

use mainstay_proto::internal::v1::{ProbeRequest, ProbeResponse};
use tokio::task::JoinSet;
use tonic::{Request, Status};

use crate::cluster::transport::{
    CONNECT_TIMEOUT, Channels, ClusterId, ClusterStub, ConnectError, Endpoint, claim_cluster,
    said_of_recovery,
};

/// Opening a connection, and the answer: a node that is up needs milliseconds.
const ANSWER_WITHIN: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_secs(1));
/// A leader that was named may know of a later one; more changes of leaders than this do not come within one command.
const ROUNDS: usize = 3;

/// A member with what is at its address now.
#[derive(Clone, Debug)]
pub struct FormerMember {
    pub node: Endpoint,
    pub presence: Presence,
}

/// What is at the address of a member, with the reason in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Nothing at the address is a node; the text says what was found.
    Gone(String),
    /// A node with an empty folder, which waits for a cluster.
    New,
    /// A member of this cluster.
    Runs(String),
    /// A node of another cluster, or something that may be a node.
    Unclear(String),
}

/// Asks all of them at once, and then the leaders that they name: the members that are left may all have moved. `channels` must
/// name no cluster, so that members of any cluster answer.
pub async fn ask_former_members(
    channels: &Channels,
    cluster: &ClusterId,
    members: Vec<Endpoint>,
) -> Vec<FormerMember> {
    let mut asked: Vec<FormerMember> = Vec::new();
    let mut next = members;
    for _ in 0..ROUNDS {
        let answers = ask(channels, cluster, next).await;
        next = Vec::new();
        for (member, leader) in answers {
            asked.push(member);
            next.extend(leader);
        }
        next.retain(|leader| asked.iter().all(|one| one.node != *leader));
        next.sort_by(|a, b| (&a.name, &a.address).cmp(&(&b.name, &b.address)));
        next.dedup();
    }
    asked.sort_by(|a, b| a.node.name.cmp(&b.node.name));
    asked
}

/// Each of them, with the leader that it names.
async fn ask(
    channels: &Channels,
    cluster: &ClusterId,
    members: Vec<Endpoint>,
) -> Vec<(FormerMember, Option<Endpoint>)> {
    let mut asking = JoinSet::new();
    for node in members {
        let client = channels.client(&node);
        let request = ProbeRequest {
            name: channels.name().to_owned(),
            // Without an ID, nobody takes this for a node that wants to join.
            ..ProbeRequest::default()
        };
        let cluster = cluster.clone();
        asking.spawn(async move {
            let mut leader = None;
            let presence = match client {
                Err(error) => Presence::Gone(error.to_string()),
                Ok(mut client) => {
                    match tokio::time::timeout(ANSWER_WITHIN, client.probe(request)).await {
                        Ok(Ok(answer)) => {
                            let answer = answer.into_inner();
                            leader = leader_of(&answer, &cluster);
                            match recovered_as(&mut client, &answer, &cluster).await {
                                Some(words) => Presence::Runs(format!("it runs: {words}")),
                                None => presence_of(&answer, &cluster),
                            }
                        }
                        Ok(Err(status)) => presence_without_answer(&status),
                        Err(_) => {
                            Presence::Unclear("it took the call and does not answer".to_owned())
                        }
                    }
                }
            };
            (FormerMember { node, presence }, leader)
        });
    }
    asking.join_all().await
}

/// What a node of another cluster says if that was recovered from this one. It says so only to callers that claim this one.
async fn recovered_as(
    client: &mut ClusterStub,
    answer: &ProbeResponse,
    cluster: &ClusterId,
) -> Option<String> {
    if answer.cluster_id.is_empty() || answer.cluster_id == cluster.as_str() {
        return None;
    }
    let mut request = Request::new(ProbeRequest::default());
    claim_cluster(&mut request, cluster);
    let refused = tokio::time::timeout(ANSWER_WITHIN, client.probe(request)).await;
    let refused = refused.ok()?.err()?;
    said_of_recovery(refused.message()).map(str::to_owned)
}

/// That of another cluster is of no interest.
fn leader_of(answer: &ProbeResponse, cluster: &ClusterId) -> Option<Endpoint> {
    let is_other = !answer.cluster_id.is_empty() && answer.cluster_id != cluster.as_str();
    (!is_other && !answer.leader_address.is_empty()).then(|| Endpoint {
        name: answer.leader_name.clone(),
        address: answer.leader_address.clone(),
    })
}

fn presence_of(answer: &ProbeResponse, cluster: &ClusterId) -> Presence {
    match answer.cluster_id.as_str() {
        "" => Presence::New,
        theirs if theirs == cluster.as_str() => {
            Presence::Runs("it runs, as a member of this cluster".to_owned())
        }
        theirs => Presence::Unclear(format!(
            "it runs, as a member of cluster {theirs}; if that was recovered, this node joins it with an empty data directory"
        )),
    }
}

fn presence_without_answer(status: &Status) -> Presence {
    match ConnectError::among(status) {
        Some(error) if error.may_be_node() => Presence::Unclear(error.to_string()),
        Some(error) => Presence::Gone(error.to_string()),
        None => Presence::Unclear(format!("it refuses the call: {}", status.message())),
    }
}
