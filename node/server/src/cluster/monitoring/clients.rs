//! How many clients each node has, and which of them have more than their share.

use mainstay_core::ids::NodeId;

/// The clients of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientCount {
    pub connections: u64,
    /// Whether the node takes clients: it serves, and does not drain.
    pub is_ready: bool,
}

/// Counts the clients of this node, and closes some.
pub trait ClientSource: Send + Sync + 'static {
    fn count(&self) -> ClientCount;

    /// Begins to close so many connections, at most `per_second` of them each second. What an earlier call has not closed
    /// yet stays open.
    fn move_away(&self, connections: u64, per_second: u32);
}

/// What a node knows of its clients, and how many of them it should close.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeShare {
    pub node: NodeId,
    pub name: String,
    pub clients: ClientCount,
    /// What it has above the mean of all nodes that are ready.
    pub surplus: u64,
}

/// The clients of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientShares {
    pub nodes: Vec<NodeShare>,
    /// The names of nodes that did not answer.
    pub missing: Vec<String>,
}

impl ClientShares {
    pub(super) fn new(given: Vec<(NodeId, String, ClientCount)>, missing: Vec<String>) -> Self {
        let ready = given.iter().filter(|(.., clients)| clients.is_ready);
        let (nodes, connections) = ready.fold((0, 0), |(nodes, connections), (.., clients)| {
            (nodes + 1, connections + clients.connections)
        });
        // Rounded up, so that no node closes a connection that would make another one the fullest.
        let share = u64::div_ceil(connections, u64::max(nodes, 1));
        let nodes = given.into_iter().map(|(node, name, clients)| NodeShare {
            node,
            name,
            clients,
            surplus: match clients.is_ready {
                true => clients.connections.saturating_sub(share),
                false => 0,
            },
        });
        Self {
            nodes: nodes.collect(),
            missing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What nodes with so many connections close; a node that is not ready has its number below zero.
    fn surplus(connections: &[i64]) -> Vec<u64> {
        let given = connections.iter().map(|count| {
            let clients = ClientCount {
                connections: count.unsigned_abs(),
                is_ready: *count >= 0,
            };
            (NodeId(1), String::new(), clients)
        });
        let shares = ClientShares::new(given.collect(), Vec::new());
        shares.nodes.iter().map(|node| node.surplus).collect()
    }

    #[test]
    fn nodes_above_the_mean_of_those_that_are_ready_close_what_they_have_above_it() {
        assert_eq!(surplus(&[600, 300, 0]), [300, 0, 0]);
        assert_eq!(surplus(&[5, 5, 0]), [1, 1, 0]);
        assert_eq!(surplus(&[4, 3, 3]), [0, 0, 0]);
        assert_eq!(surplus(&[100, 0, -500]), [50, 0, 0]);
        assert_eq!(surplus(&[7]), [0]);
        assert_eq!(surplus(&[-7]), [0]);
        assert_eq!(surplus(&[]), [0; 0]);
    }
}
