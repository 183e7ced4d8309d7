//! Asking every node the same at once, within a bound of time.

use std::{future::Future, time::Duration};

use mainstay_core::ids::NodeId;
use tokio::task::JoinSet;

use crate::cluster::transport::Endpoint;

/// A node is waited for this long; a healthy one answers in some milliseconds.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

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

/// A question under way: who is asked, and the answer unless there was none.
pub(super) struct AskedNode<F> {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) answer: F,
}

/// Waits for all answers, for none longer than [`ANSWER_TIMEOUT`].
pub(super) async fn gather<A, F>(asked: Vec<AskedNode<F>>) -> Answers<A>
where
    A: Send + 'static,
    F: Future<Output = Option<A>> + Send + 'static,
{
    // Ended where they are if the caller is: nobody else waits for them.
    let mut waiting = JoinSet::new();
    let mut answers = Answers {
        given: Vec::new(),
        missing: Vec::new(),
    };
    for AskedNode { node, name, answer } in asked {
        waiting.spawn(async move {
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer).await;
            (node, name, answer.ok().flatten())
        });
    }
    for (node, name, answer) in waiting.join_all().await {
        match answer {
            Some(answer) => answers.given.push((node, name, answer)),
            None => answers.missing.push(name),
        }
    }
    answers.given.sort_by_key(|(node, ..)| *node);
    answers.missing.sort();
    answers
}
