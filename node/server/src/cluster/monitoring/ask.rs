//! Asking every node the same at once, within a bound of time.

use std::time::Duration;

use futures_util::future::BoxFuture;
use mainstay_core::ids::NodeId;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::{
    cluster::transport::Endpoint,
    runtime::{causes::WithCauses, logging::Throttle},
};

/// A node is waited for this long; a healthy one answers in some milliseconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Failed queries, by node. A console or a tail repeats its query for as long as a node is unreachable.
static FAILURES: Throttle = Throttle::per_minute();

/// Another node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MonitoredNode {
    pub node: NodeId,
    /// Its name, and where it is reached.
    pub endpoint: Endpoint,
    /// Whether it runs; one that does not is not asked.
    pub up: bool,
}

/// What became of a question to all nodes.
#[derive(Debug)]
pub(super) struct Answers<A> {
    pub(super) given: Vec<(NodeId, String, A)>,
    /// The names of those that gave none, in order.
    pub(super) missing: Vec<String>,
}

/// A query in progress on one node.
pub(super) struct AskedNode<A> {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) answer: BoxFuture<'static, Result<A, Status>>,
}

/// Waits for all responses, each as [`response`] does.
pub(super) async fn gather<A: Send + 'static>(
    query: &'static str,
    asked: Vec<AskedNode<A>>,
) -> Answers<A> {
    // Ended where they are if the caller is: nobody else waits for them.
    let mut waiting = JoinSet::new();
    let mut answers = Answers {
        given: Vec::new(),
        missing: Vec::new(),
    };
    for AskedNode { node, name, answer } in asked {
        waiting.spawn(async move {
            let answer = response(query, &name, answer).await;
            (node, name, answer)
        });
    }
    for (node, name, answer) in waiting.join_all().await {
        match answer {
            Ok(answer) => answers.given.push((node, name, answer)),
            Err(_) => answers.missing.push(name),
        }
    }
    answers.given.sort_by_key(|(node, ..)| *node);
    answers.missing.sort();
    answers
}

/// Waits for one node's response for at most [`ANSWER_TIMEOUT`], and logs a failure.
pub(super) async fn response<A>(
    query: &str,
    node: &str,
    call: BoxFuture<'static, Result<A, Status>>,
) -> Result<A, Status> {
    let timed_out = |_| Status::deadline_exceeded(format!("no response within {ANSWER_TIMEOUT:?}"));
    let response = tokio::time::timeout(ANSWER_TIMEOUT, call).await;
    let response = response.map_err(timed_out).and_then(|response| response);
    response.inspect_err(|status| log_failure(query, node, status))
}

pub(super) fn malformed() -> Status {
    Status::internal("the response is malformed")
}

fn log_failure(query: &str, node: &str, status: &Status) {
    let error = match std::error::Error::source(status) {
        Some(cause) => WithCauses(cause).to_string(),
        None => status.message().to_owned(),
    };
    let code = tracing::field::debug(status.code());
    // An earlier release during an upgrade, or a request that the node rightly refuses.
    let is_expected = matches!(
        status.code(),
        Code::Unimplemented | Code::InvalidArgument | Code::ResourceExhausted
    );
    match (!is_expected).then(|| FAILURES.take(node)).flatten() {
        Some(left_out) => {
            tracing::warn!(
                node,
                query,
                code,
                error,
                left_out,
                "a query to a node failed"
            );
        }
        None => tracing::debug!(node, query, code, error, "a query to a node failed"),
    }
}
