//! Shows an observer the messages that this shard's publishers send by the links.
//!
//! A tap is not a subscriber: it changes no route, and no acknowledgement waits for it.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use crate::{
    cluster::link::Message,
    ids::SessionKey,
    shard::{Shard, confirmations::Requester},
    time::Moment,
};

pub trait MessageTap: fmt::Debug + Send + Sync {
    /// Runs on the shard's thread. `client` published the message, unless the API or a bridge did.
    fn handle_message(&self, now: Moment, message: &Message<'_>, client: Option<&SessionKey>);
}

#[derive(Debug)]
pub(super) struct InstalledTap {
    is_active: Arc<AtomicBool>,
    tap: Arc<dyn MessageTap>,
}

impl Shard {
    /// `tap` is called only while `is_active` is set.
    pub fn set_tap(&mut self, tap: Arc<dyn MessageTap>, is_active: Arc<AtomicBool>) {
        self.tap = Some(InstalledTap { is_active, tap });
    }

    #[inline]
    pub(super) fn tap_message(&self, now: Moment, message: &Message<'_>, requester: &Requester) {
        if let Some(installed) = &self.tap
            && installed.is_active.load(Ordering::Acquire)
        {
            let connection = match requester {
                Requester::Publish(of, _) => self.connections.get(of.slot),
                _ => None,
            };
            let client = connection.map(|connection| &connection.key);
            installed.tap.handle_message(now, message, client);
        }
    }
}
