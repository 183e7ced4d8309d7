//! The part of a space's queue limit that a login keeps when another login fills it with many sessions.

use std::sync::Arc;

use imbl::OrdMap;

use crate::{
    ids::SessionKey,
    state::persistent_sessions::{
        PersistentSession, PersistentSessions, SessionNumber, SessionQueue, Usage,
    },
};

/// A login with more sessions has only the share of each session. This bounds the work for each receiver of a message.
const MAX_SESSIONS: u64 = 16;

/// The parts of [`PersistentSessions`] that stay readable while its queues change.
pub(super) struct LoginShares<'a> {
    pub(super) is_enabled: bool,
    pub(super) numbers: &'a OrdMap<Arc<SessionKey>, SessionNumber>,
    pub(super) sessions: &'a OrdMap<SessionNumber, Arc<PersistentSession>>,
}

impl PersistentSessions {
    /// From feature level 8 on.
    pub(crate) fn share_by_login(&mut self) {
        self.shares_by_login = true;
    }

    pub(super) fn login_shares(&self) -> LoginShares<'_> {
        LoginShares {
            is_enabled: self.shares_by_login,
            numbers: &self.numbers,
            sessions: &self.sessions,
        }
    }
}

impl LoginShares<'_> {
    /// As [`SessionQueue::has_room`], but also within an equal share of the space for each login.
    #[inline]
    pub(super) fn has_room(
        &self,
        (number, queue): (SessionNumber, &SessionQueue),
        usage: Usage,
        bytes: u64,
        times: u32,
    ) -> bool {
        queue.has_room(usage, bytes, times)
            || self.is_enabled
                && usage.logins > 1
                && queue.has_room(Usage::default(), bytes, times)
                && self.is_within_share(
                    number,
                    queue.limits.space_bytes / u64::from(usage.logins),
                    queue.bytes + bytes,
                )
    }

    /// Whether `share` would be enough if all sessions of the login had `bytes`.
    fn is_within_share(&self, number: SessionNumber, share: u64, bytes: u64) -> bool {
        let max_sessions = (share / bytes.max(1)).min(MAX_SESSIONS) as usize;
        let session = (max_sessions > 0).then(|| self.sessions.get(&number));
        session.flatten().is_some_and(|session| {
            let login = session.key.principal;
            let from = SessionKey::first_of(login.space, Some(login));
            let surplus = self.numbers.range(from..).nth(max_sessions);
            surplus.is_none_or(|(key, _)| key.principal != login)
        })
    }
}
