//! ListAttention: the one list of problems that `mainstay status` and the console show.
//!
//! Nothing is stored for it: each item follows from the replicated state, the cluster's status or what the nodes remember, and
//! ends with its cause. It reads the node's own state, so it works without a quorum.

mod backlogs;
mod bridges;
mod certificates;
mod clients;
mod drops;
mod files;
mod item;
mod nodes;
mod overload;
mod refusals;
mod restore;
mod streams;

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use mainstay_core::time::WallTime;
use mainstay_proto::mainstay::v1::ListAttentionResponse;
use tonic::Status;

pub(super) use self::clients::BacklogCache;
use super::ClusterHandler;
use crate::{
    context::{
        authenticated_request::AuthenticatedRequest, command_line::CommandLine, to_proto::signed,
    },
    identity::rights::{self, Action},
    runtime::tasks::blocking,
    services::clients::{
        self as client_service,
        scope::{Scope, Selection},
    },
};

/// Of each kind, so that many of one do not hide the others.
const LISTED: usize = 10;
/// How long a refusal counts, in nanoseconds.
const RECENT: i64 = 15 * 60 * 1_000_000_000;

pub(super) async fn list(
    handler: &ClusterHandler,
    caller: &AuthenticatedRequest,
) -> Result<ListAttentionResponse, Status> {
    let context = &handler.context;
    let (state, now) = (context.cluster().newest(), context.cluster().now());
    let scope = Scope::new(caller, &state, Selection::default())?;
    let of_nodes = async {
        match rights::check(&caller.identity.grant, Action::Monitor, None) {
            Ok(()) => nodes::items(&handler.node, now).await,
            Err(_) => Vec::new(),
        }
    };
    let (reported, mut items, clients, (refused, mut missing_nodes)) = tokio::join!(
        context.cluster().refresh_backlogs(Arc::clone(&state)),
        of_nodes,
        handler.backlogs.clients(context, &state, &scope),
        client_service::refusals::since(context, &state, &scope, WallTime(now.0 - RECENT)),
    );
    let (clients, silent) = clients?;
    missing_nodes.extend(silent);
    missing_nodes.sort();
    missing_nodes.dedup();

    files::merge_errors(&mut items, &state, caller.identity.check_admin().is_ok());
    let (stalls, time) = (context.cluster().stalls(), context.cluster().cluster_time());
    let describe = move || {
        let (state, commands) = (&*reported, CommandLine::new(reported.catalog()));
        let mut response = backlogs::report(state, commands, &stalls, &scope, time);
        items.append(&mut response.items);
        items.extend(
            clients
                .iter()
                .filter_map(|client| clients::item(commands, client)),
        );
        items.extend(refusals::items(state, commands, &refused));
        items.extend(streams::items(state, commands, &scope, time));
        let (of_bridges, unlisted) = bridges::items(state, commands, &scope);
        items.extend(of_bridges);
        items.extend(files::items(state, &scope));
        items.extend(restore::paused_integrations(state, &scope));
        items.extend(certificates::of_issuers(commands, &scope, now));
        items.sort_by_key(|item| Reverse(item.severity));
        let total_items = signed((items.len() + unlisted) as u64);
        let mut listed: HashMap<String, usize> = HashMap::new();
        items.retain(|item| {
            let count = listed.entry(item.kind.clone()).or_default();
            *count += 1;
            *count <= LISTED
        });
        let logins = refused.iter().filter(|one| one.is_login);
        ListAttentionResponse {
            items,
            total_items,
            missing_nodes,
            refused_logins: logins.map(|one| one.message.count).sum(),
            ..response
        }
    };
    blocking(describe)
        .await
        .map_err(|error| Status::internal(error.to_string()))
}
