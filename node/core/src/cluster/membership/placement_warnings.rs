//! What is wrong with the replicas of data groups, in words for `cluster status` and for commands that stop a node.
//!
//! `node/docs/reference/cluster-warnings.md` explains every warning.

use crate::{
    cluster::membership::{
        Placement,
        placement::{size_of_group, staying},
    },
    state::data_groups::DataGroup,
};

impl<'a> Placement<'a> {
    /// Each with its remedy.
    pub fn warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        for group in self.groups.iter() {
            if self.groups.origin_of(group.id).is_some() {
                all.push(format!(
                    "data group {0} is being recovered on {1}: if that node is lost, run `mainstay cluster recover-group {0}`",
                    group.id,
                    self.names(staying(group).map(|replica| replica.node))
                ));
                continue;
            }
            if !self.has_quorum(group) {
                all.push(self.no_quorum(group));
                continue;
            }
            all.extend(self.missing_replica(group));
            if group.is_disk_full {
                all.push(format!(
                    "data group {} is low on disk space and refuses new messages: free space on {}, or consume its backlog",
                    group.id,
                    self.names(group.replicas.voters().map(|replica| replica.node))
                ));
            }
        }
        for member in self.remaining_members() {
            let hosted = self.groups.iter();
            let hosted =
                hosted.filter(|group| staying(group).any(|replica| replica.node == member.id));
            let ids: Vec<String> = hosted.map(|group| group.id.to_string()).collect();
            if ids.len() > 1 {
                all.push(format!(
                    "{} hosts replicas of the data groups {}, and carries the load of each: start or add a node, or lower \
                     cluster.data_groups",
                    member.name,
                    ids.join(", ")
                ));
            }
        }
        all
    }

    pub(super) fn no_quorum(&self, group: &DataGroup) -> String {
        let replicas = &group.replicas;
        let (present, voters) = replicas.count_voters(|node| self.stores(node));
        let nodes = replicas.all.iter().map(|replica| replica.node);
        let nodes = nodes.filter(|node| replicas.is_voter(*node));
        let silent = self.names(nodes.clone().filter(|node| !self.answers(*node)));
        let low = self.names(
            nodes.filter(|node| self.member(*node).is_some_and(|member| member.is_disk_low)),
        );
        let mut start = String::new();
        if !silent.is_empty() {
            start += &format!("start {silent} with the same data directory; ");
        }
        if !low.is_empty() {
            start += &format!("free disk space on {low}; ");
        }
        format!(
            "data group {0} has no quorum ({present} of {voters} voters reachable), so publishes that need it wait: {start}if a \
             majority of its replicas is lost, run `mainstay cluster recover-group {0}`",
            group.id
        )
    }

    fn missing_replica(&self, group: &'a DataGroup) -> Option<String> {
        let (id, size, replicas) = (group.id, size_of_group(group), &group.replicas);
        let nodes = || staying(group).map(|replica| replica.node);
        let lost = self.names(nodes().filter(|node| self.is_lost(*node)));
        if !lost.is_empty() && self.candidates(group).next().is_none() {
            return Some(format!(
                "no node can take the replica of data group {id} from {lost}: add a node, or free disk space on one"
            ));
        }
        let (present, voters) = replicas.count_voters(|node| self.stores(node));
        let silent = self.names(nodes().filter(|node| !self.answers(*node)));
        if !silent.is_empty() {
            return Some(format!(
                "data group {id} is missing its replica on {silent}: start that node; after {} s of silence, another one takes \
                 the replica",
                self.replace_after.as_secs()
            ));
        }
        if let Some(member) = nodes()
            .filter_map(|node| self.member(node))
            .find(|member| !member.stores())
        {
            let remedy = match member.is_disk_low {
                true => "free disk space on that node",
                false => "check the network and firewall between that node and the group's leader",
            };
            return Some(format!(
                "the replica of data group {id} on {} stores nothing: {remedy}; after {} s, another node takes the replica",
                member.name,
                self.replace_after.as_secs()
            ));
        }
        if nodes().count() < size {
            return Some(format!(
                "data group {id} has {} of {size} replicas: if this lasts, add a node, or free disk space on one",
                nodes().count()
            ));
        }
        let new = self.names(nodes().filter(|node| !replicas.is_voter(*node)));
        let is_short = present < voters || !replicas.members.voters.is_empty() && voters < size;
        (is_short && !new.is_empty()).then(|| {
            format!(
                "data group {id} has {present} of {size} replicas while {new} copies its data: do not stop another node of the group"
            )
        })
    }
}
