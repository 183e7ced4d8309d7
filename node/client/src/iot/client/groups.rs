//! `group`.

use std::collections::BTreeSet;

use clap::Subcommand;
use mainstay_proto::mainstay::v1::{DeleteGroupResponse, Group};

use super::{CLIENTS, tree::print_result};
use crate::{
    iot::{Error, cells, fields, limit::Limit, session::Session, space::SpaceFlags},
    output::note,
    size,
};

const HEADERS: &[&str] = &[
    "NAME",
    "FILTER",
    "CONNECTED",
    "MEMBERS",
    "BACKLOG",
    "SIZE",
    "OLDEST",
];
/// The table names this many members of a group, and counts the rest.
const MEMBERS_IN_CELL: usize = 3;

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List the groups of shared subscriptions with their members and backlog.
    #[command(after_help = "Example:\n  mainstay group list")]
    List {
        #[command(flatten)]
        space: SpaceFlags,
        #[command(flatten)]
        limit: Limit,
    },
    /// Delete a group that has no member, with its backlog.
    #[command(after_help = "Example:\n  mainstay group delete '$share/workers/jobs/#'")]
    Delete {
        /// The group, as $share/GROUP/FILTER.
        group: String,
        #[command(flatten)]
        space: SpaceFlags,
    },
}

impl GroupCommand {
    pub(in crate::iot) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        match self {
            Self::List { space, limit } => list(session, space, *limit).await,
            Self::Delete { group, space } => delete(session, space, group).await,
        }
    }
}

async fn list(session: &Session<'_>, space: &SpaceFlags, limit: Limit) -> Result<(), Error> {
    let request = vec![("space_id", fields::text(space.resolve(session).await?.id))];
    let groups = session
        .list(CLIENTS, "ListGroups", request, "groups", limit)
        .await?;
    let typed = groups.iter().map(fields::typed::<Group>);
    let typed = typed.collect::<Result<Vec<_>, _>>()?;
    session.print_rows(groups, limit, HEADERS, |group| {
        Ok(row(fields::typed(group)?))
    })?;
    // The parts of a split group have the same warning.
    let mut splits = BTreeSet::new();
    for group in &typed {
        let Group {
            name,
            filter,
            stall,
            split,
            ..
        } = group;
        if !stall.is_empty() {
            note(&format!("warning: $share/{name}/{filter} is {stall}"));
        }
        if !split.is_empty() && splits.insert((name, filter, split)) {
            note(&format!("warning: $share/{name}/{filter} is {split}"));
        }
    }
    Ok(())
}

async fn delete(session: &Session<'_>, space: &SpaceFlags, group: &str) -> Result<(), Error> {
    let request = vec![
        ("space_id", fields::text(space.resolve(session).await?.id)),
        ("group", fields::text(group)),
    ];
    let response = session.api().call(CLIENTS, "DeleteGroup", request).await?;
    let deleted: DeleteGroupResponse = fields::typed(&response)?;
    let messages = cells::counted(deleted.deleted_messages, "message");
    let line = format!("deleted the group {group:?} with {messages}");
    print_result(session, &response, &line)
}

fn row(group: Group) -> Vec<String> {
    let shown = group.members.iter().take(MEMBERS_IN_CELL);
    let mut members: Vec<String> = shown
        .map(|member| match member.suspended {
            true => format!("{} (suspended)", member.client_id),
            false => member.client_id.clone(),
        })
        .collect();
    let count = usize::try_from(group.member_count).unwrap_or_default();
    if count > members.len() {
        members.push(format!("{} more", count - members.len()));
    }
    if group.expires_in.is_some() {
        members.push(format!(
            "none; expires in {}",
            cells::length(group.expires_in)
        ));
    }
    vec![
        group.name,
        group.filter,
        format!("{} of {count}", group.connected_count),
        members.join(", "),
        group.backlog_messages.to_string(),
        size::text(group.backlog_bytes as f64),
        group
            .backlog_age
            .map(|age| cells::length(Some(age)))
            .unwrap_or_default(),
    ]
}
