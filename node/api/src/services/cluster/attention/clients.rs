//! Slow consumers and full queues.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{ids::FolderId, state::replica::Replica, time::Moment};
use mainstay_proto::mainstay::v1::{AttentionItem, Client, attention_item::Severity};
use tonic::Status;

use super::item;
use crate::{
    context::{api_context::ApiContext, command_line::CommandLine, to_proto::quoted},
    runtime::tasks::clock,
    services::clients::{
        backlogs::{self, Ranking},
        scope::Scope,
    },
};

/// Of each ranking.
const COUNTED: usize = 100;
/// A result is reused for this many times as long as it took, so that polling costs little however many sessions there are.
const REUSE_FACTOR: u32 = 50;
const MAX_REUSE: Duration = Duration::from_secs(30);

/// By the folder of the token, each with the end of its reuse.
type Results = HashMap<Option<FolderId>, (Moment, Vec<Client>)>;

#[derive(Debug, Default)]
pub(in crate::services::cluster) struct BacklogCache(Mutex<Results>);

impl BacklogCache {
    /// The clients that are slow or have a full queue, and the nodes that did not respond.
    pub(super) async fn clients(
        &self,
        context: &ApiContext,
        state: &Arc<Replica>,
        scope: &Scope,
    ) -> Result<(Vec<Client>, Vec<String>), Status> {
        let folder = match scope {
            Scope::Folder(folder) => Some(folder.clone()),
            _ => None,
        };
        let start = clock::now();
        if let Some((_, clients)) = self.current(start).get(&folder) {
            return Ok((clients.clone(), Vec::new()));
        }
        let rank = |ranking| backlogs::rank(context, state, scope, ranking, COUNTED);
        let ((mut clients, _), (slow, missing)) =
            tokio::try_join!(rank(Ranking::FullQueues), rank(Ranking::Slow))?;
        clients.extend(slow.into_iter().filter(|client| !is_full(client)));
        // The time spent waiting for a silent node says nothing about the cost.
        if missing.is_empty() {
            let now = clock::now();
            let until = now + (now.since(start) * REUSE_FACTOR).min(MAX_REUSE);
            self.current(now).insert(folder, (until, clients.clone()));
        }
        Ok((clients, missing))
    }

    fn current(&self, now: Moment) -> MutexGuard<'_, Results> {
        let mut results = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        results.retain(|_, (until, _)| now < *until);
        results
    }
}

/// `None` if its login has been deleted.
pub(super) fn item(commands: CommandLine<'_>, client: &Client) -> Option<AttentionItem> {
    let catalog = commands.catalog;
    let principal = catalog.get(&client.principal_id.parse().ok()?)?.principal();
    let name = format!(
        "the client {} of {}",
        quoted(&client.client_id),
        item::principal_text(commands, &principal)
    );
    let backlog = backlogs::describe(client);
    let found = if is_full(client) {
        let effect = if catalog.holds_publishers(&principal.space) {
            "publishers are held"
        } else {
            "messages are dropped"
        };
        let description = format!("the queue of {name} is full, so {effect}. {backlog}");
        item::new(
            Severity::Error,
            "queue_full",
            &description,
            "let the client connect and acknowledge its messages, or delete its session",
        )
    } else {
        let description = format!("{name} is a slow consumer. {backlog}");
        item::new(
            Severity::Warning,
            "slow_consumer",
            &description,
            backlogs::SLOW_ADVICE,
        )
    };
    Some(AttentionItem {
        command: commands.client("get", &principal, &client.client_id),
        client_id: client.client_id.clone(),
        node: client.node.clone(),
        ..item::of_principal(catalog, &principal, found)
    })
}

fn is_full(client: &Client) -> bool {
    client.queue.is_some_and(|queue| queue.full)
}
