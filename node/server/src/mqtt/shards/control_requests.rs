//! Sends a shard's requests to control: claims, subscriptions and publishes for the log.

use std::{collections::VecDeque, ops::RangeInclusive};

use mainstay_core::cluster::shard_messages::ControlRequest;
use tokio::sync::mpsc::error::TrySendError;

use super::{driver::Driver, read::HELD_REQUESTS};

/// So many requests of a round travel as one. Otherwise the first wakes control, which proposes it alone. More would weaken the
/// channel's bound, and fill entries anyway.
const JOINED_REQUESTS: RangeInclusive<usize> = 2..=8;

impl Driver {
    /// Sends requests to control, in the order of [`enqueue`]. What finds the channel full is held, and tried again each round: a
    /// shard never waits. They may go without a lease: control ignores those of an incarnation that has ended.
    pub(super) fn send_requests(&mut self) {
        let outbox = self.core.outbox();
        if outbox.close_before_requests {
            return;
        }
        let requests = &mut outbox.requests;
        if self.held.is_empty()
            && JOINED_REQUESTS.contains(&requests.len())
            && requests.iter().all(ControlRequest::only_proposes)
        {
            let mut joined = Vec::with_capacity(requests.len());
            joined.append(requests);
            requests.push(ControlRequest::Several(joined));
        }
        for request in requests.drain(..) {
            enqueue(&mut self.held, request);
        }
        while let Some(request) = self.held.pop_front() {
            match self.requests.try_send((self.id, request)) {
                Ok(()) => {}
                Err(TrySendError::Full((_, request))) => {
                    self.held.push_front(request);
                    return;
                }
                // Control is gone: the node stops.
                Err(TrySendError::Closed(_)) => self.held.clear(),
            }
        }
    }
}

/// Keeps the order, except that a table's adoption overtakes the releases of a mass disconnect, since the lease depends on it.
/// It never overtakes a message: control has those of a revoked client before the revocation completes.
fn enqueue(held: &mut VecDeque<ControlRequest>, request: ControlRequest) {
    if held.len() < HELD_REQUESTS || !matches!(request, ControlRequest::TableAdopted(_)) {
        return held.push_back(request);
    }
    let last_kept = held.iter().rposition(|earlier| !is_cleanup(earlier));
    held.insert(last_kept.map_or(0, |at| at + 1), request);
}

/// Whether it is of a kind that the end of a connection causes.
fn is_cleanup(request: &ControlRequest) -> bool {
    matches!(
        request,
        ControlRequest::Release { .. }
            | ControlRequest::ReleaseFilters { .. }
            | ControlRequest::LeaveGroup { .. }
            | ControlRequest::UpdateSession { id: None, .. }
    )
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::{Index, ResourceId, SpaceId};

    use super::*;

    #[test]
    fn an_adoption_overtakes_only_a_long_run_of_releases() {
        let release = ControlRequest::ReleaseFilters {
            space: SpaceId::Broker(ResourceId::from_random([1; 17])),
            filters: Vec::new(),
        };
        for (releases, expected) in [(10, 12), (HELD_REQUESTS, 2)] {
            let mut held = VecDeque::from([release.clone(), ControlRequest::Credit]);
            held.extend(std::iter::repeat_n(release.clone(), releases));
            enqueue(&mut held, ControlRequest::TableAdopted(Index(1)));
            enqueue(&mut held, ControlRequest::ConnectionsClosed);
            assert!(matches!(held[expected], ControlRequest::TableAdopted(_)));
            assert!(matches!(
                held.back(),
                Some(ControlRequest::ConnectionsClosed)
            ));
        }
    }
}
