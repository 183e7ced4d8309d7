//! The leader continues what files have deferred, such as the deletion of a user whose queue has become empty.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use mainstay_core::state::{
    config_file::{Deferral, FileCommand, NodeFile, NodeReport, ObjectKey},
    replica::Replica,
};
use mainstay_proto::mainstay::v1::{AppliedChange, applied_change::Action};
use tokio::time::{Instant, sleep};
use tonic::Code;

use super::version;
use crate::{
    cluster::raft::RaftHandle,
    context::{api_context::ApiContext, audit},
    identity::caller::Subject,
    runtime::tasks::{blocking, sleep_aligned},
};

const POLL: Duration = Duration::from_secs(1);
/// Pauses this many times as long as a search took, since a file may leave thousands of objects for days.
const PAUSE_FACTOR: u32 = 50;
const IN_FLIGHT: usize = 256;

/// Runs until it is dropped. `is_watching`: this node has an `apply.file`.
pub fn resolve_deferred(
    context: ApiContext,
    raft: RaftHandle,
    is_watching: bool,
) -> BoxFuture<'static, Result<(), Infallible>> {
    Box::pin(async move {
        loop {
            sleep_aligned(POLL).await;
            let state = context.cluster().newest();
            if !is_watching && state.watched_file().is_watched() {
                withdraw_report(&context, &state).await;
            }
            // The watched file that a restore holds back may list these objects again.
            let file = state.watched_file();
            let is_held = state.file_versions().is_restored()
                && (file.is_watched()
                    || is_watching && file.node(&context.cluster().names().1).is_none());
            if !state.managed().deferred.is_empty() && !is_held && raft.group_view().borrow().leads
            {
                let searched = resolve(&context, state).await;
                sleep((searched * PAUSE_FACTOR).saturating_sub(POLL)).await;
            }
        }
    })
}

/// This node may have watched a file before its configuration changed.
async fn withdraw_report(context: &ApiContext, state: &Replica) {
    let (node, file) = (context.cluster().names().1.into(), NodeFile::default());
    let report = NodeReport { node, file };
    if state
        .watched_file()
        .node(&report.node)
        .is_some_and(|known| *known != report.file)
    {
        // The next round tries again.
        let _ = version::propose(context.cluster(), FileCommand::Report(report)).await;
    }
}

/// Returns how long it searched.
async fn resolve(context: &ApiContext, state: Arc<Replica>) -> Duration {
    let search = blocking(move || {
        let begun = Instant::now();
        let deferred = state.managed().deferred.iter();
        let due = deferred.filter(|(object, _)| state.can_resolve(object));
        let due = due.map(|(object, deferral)| (object.clone(), change(&state, object, *deferral)));
        (Vec::from_iter(due), begun.elapsed())
    });
    let (due, searched) = search.await.unwrap_or_default();
    let cluster = context.cluster();
    for batch in due.chunks(IN_FLIGHT) {
        let proposals = Vec::from_iter(batch.iter().map(|(object, _)| {
            let (at, object) = (cluster.now(), object.clone());
            version::propose(cluster, FileCommand::Resolve { at, object })
        }));
        let results = batch.iter().zip(join_all(proposals).await);
        let done = Vec::from_iter(
            results
                .filter(|(_, result)| result.is_ok())
                .map(|((_, change), _)| change.clone()),
        );
        if !done.is_empty() {
            audit::apply(Subject::ApplyFile, &done, "", Code::Ok);
        }
    }
    searched
}

fn change(state: &Replica, object: &ObjectKey, deferral: Deferral) -> AppliedChange {
    let (action, id) = match deferral {
        Deferral::User { id, .. } | Deferral::Integration { id, .. } => {
            (Action::Deleted, id.to_string())
        }
        Deferral::Role | Deferral::Stream { .. } => (Action::Deleted, String::new()),
        Deferral::Limit { .. } | Deferral::Hold { .. } | Deferral::Retention { .. } => {
            (Action::Updated, String::new())
        }
    };
    let space = object
        .space(state.catalog())
        .and_then(|space| state.catalog().get(&space.id()));
    AppliedChange {
        action: action.into(),
        kind: object.kind().to_owned(),
        space: space
            .map(|space| space.name().to_string())
            .unwrap_or_default(),
        name: object.name().to_owned(),
        id,
        keys: Vec::new(),
    }
}
