//! Sends a shard's requests to control: claims, subscriptions and publishes for the log.

use tokio::sync::mpsc::error::TrySendError;

use super::driver::Driver;

impl Driver {
    /// Sends requests to control, in order. What finds the channel full is held, and tried again each round: a
    /// shard never waits. They may go without a lease: control ignores those of an incarnation that has ended.
    pub(super) fn send_requests(&mut self) {
        let outbox = self.core.outbox();
        if outbox.close_before_requests {
            return;
        }
        self.held.extend(outbox.requests.drain(..));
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
