//! Feeds the replay of a stream into the backlog of an integration that this node forwards.

use std::time::Duration;

use mainstay_core::state::{
    catalog::{Change, Edit},
    replica::{Command, Outcome},
    spools::SpoolId,
    streams::StreamEdit,
};

use crate::{
    cluster::control,
    runtime::{
        logging::Throttle,
        tasks::{blocking, clock},
    },
};

/// While the backlog drains, or after a refusal.
const PAUSE: Duration = Duration::from_millis(50);
/// The node fetches a damaged file from a peer meanwhile.
const DAMAGE_PAUSE: Duration = Duration::from_secs(1);

static UNREADABLE: Throttle = Throttle::per_minute();

/// Proposes the next retained messages of a bridge or the next batch, or waits a little. The progress is replicated, so a failure loses and repeats nothing.
pub(super) async fn feed(control: control::Handle, backlog: SpoolId) {
    if super::retained::feed(&control, backlog).await {
        return;
    }
    let (state, started) = (control.state(), clock::now());
    let read = blocking(move || state.next_replay_batch(backlog)).await;
    // A batch that does not fit into the backlog is read again, which must not take a core.
    let least = (10 * clock::now().since(started)).min(DAMAGE_PAUSE);
    let pause = match read {
        Ok(Ok(Some(batch))) => {
            let change = Change {
                at: clock::wall(),
                edit: Edit::Stream(Box::new(StreamEdit::ContinueReplay(batch))),
                operation: None,
            };
            match control.propose(Command::Change(Box::new(change))).await {
                Ok(Outcome::Done(_)) => return,
                _ => PAUSE,
            }
        }
        Ok(Err(error)) => {
            if let Some(left_out) = UNREADABLE.take("") {
                tracing::warn!(%error, left_out, "a replay cannot read its stream; retrying");
            }
            DAMAGE_PAUSE
        }
        Ok(Ok(None)) | Err(_) => PAUSE,
    };
    tokio::time::sleep(pause.max(least)).await;
}
