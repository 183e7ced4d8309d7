//! Slow consumers and full queues.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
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

/// The clients, and the nodes that did not respond.
type Found = (Vec<Client>, Vec<String>);
/// With the end of its reuse. It is locked during a scan, so that concurrent requests share one.
type Cached = Arc<tokio::sync::Mutex<(Moment, Found)>>;

/// By the folder of the token.
#[derive(Debug, Default)]
pub(in crate::services::cluster) struct BacklogCache(Mutex<HashMap<Option<FolderId>, Cached>>);

impl BacklogCache {
    /// The clients that are slow or have a full queue, and the nodes that did not respond.
    pub(super) async fn clients(
        &self,
        context: &ApiContext,
        state: &Arc<Replica>,
        scope: &Scope,
    ) -> Result<Found, Status> {
        let folder = match scope {
            Scope::Folder(folder) => Some(folder.clone()),
            _ => None,
        };
        let (asked, cached) = (clock::now(), self.of(folder));
        let mut cached = cached.lock().await;
        if asked < cached.0 {
            return Ok(cached.1.clone());
        }
        let start = clock::now();
        let rank = |ranking| backlogs::rank(context, state, scope, ranking, COUNTED);
        let ((mut clients, _), (slow, missing)) =
            tokio::try_join!(rank(Ranking::FullQueues), rank(Ranking::Slow))?;
        clients.extend(slow.into_iter().filter(|client| !is_full(client)));
        let now = clock::now();
        // The time spent waiting for a silent node says nothing about the cost.
        let factor = if missing.is_empty() { REUSE_FACTOR } else { 0 };
        *cached = (
            now + (now.since(start) * factor).min(MAX_REUSE),
            (clients, missing),
        );
        Ok(cached.1.clone())
    }

    fn of(&self, folder: Option<FolderId>) -> Cached {
        let mut results = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::now();
        results.retain(|_, cached| {
            Arc::strong_count(cached) > 1 || cached.try_lock().is_ok_and(|cached| now < cached.0)
        });
        let empty = || Arc::new((Moment(0), Found::default()).into());
        Arc::clone(results.entry(folder).or_insert_with(empty))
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
