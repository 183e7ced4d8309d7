//! Why a node does not serve, in words for people.

use std::fmt::Write;

use crate::{
    cluster::{control::Handle, raft::MissingNode},
    runtime::tasks::clock,
};

impl Handle {
    /// Why [`Handle::is_ready`] says no: some lines, each with its end. It may be over by now.
    pub(crate) fn why_unready(&self) -> String {
        if let Some(divergence) = self.raft.divergence() {
            return divergence + "\n";
        }
        let (no_quorum, waiting) = (self.raft.no_quorum(), self.raft.waiting());
        let mut text = String::new();
        if let Some(no_quorum) = no_quorum {
            add(&mut text, format_args!("{no_quorum}"));
        }
        for MissingNode {
            node,
            reason,
            last_heard,
        } in &waiting
        {
            let heard = last_heard.map_or_else(String::new, |at| {
                format!("; last heard {} s ago", clock::now().since(at).as_secs())
            });
            let (name, address) = (&node.name, &node.address);
            add(
                &mut text,
                format_args!("waiting for {name} at {address}: {reason}{heard}"),
            );
        }
        if let Some(no_quorum) = no_quorum {
            add(
                &mut text,
                format_args!("what to do: {}", no_quorum.advice()),
            );
        }
        for warning in self.raft.separation_warnings() {
            add(&mut text, format_args!("{warning}"));
        }
        if text.is_empty() {
            let status = self.raft.status();
            let (applied, committed) = (status.applied.0, status.committed.0);
            let why = match self.is_started() {
                true => "the leader has not renewed this node's lease",
                false => "this node is starting and has no lease from the leader yet",
            };
            add(
                &mut text,
                format_args!("{why}; it has applied {applied} of {committed} entries of the log"),
            );
        }
        text
    }
}

fn add(text: &mut String, line: std::fmt::Arguments<'_>) {
    // A String takes everything.
    let _ = writeln!(text, "{line}");
}
