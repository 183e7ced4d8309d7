//! Copies retained messages into the queue of a persistent session that subscribes.
//!
//! If they do not fit at once, they follow as the client acknowledges. Each copy is of the value at that time, so the newest one
//! comes last. Before feature level 10, a subscription whose copies do not fit is refused.
//!
//! From level 11 on, a command copies and visits a bounded number of topics. A scan that reaches that limit may have queued nothing
//! that the client could acknowledge, so the connection's node proposes further steps. The scan of an offline session waits for
//! its next claim.

use std::{ops::ControlFlow, sync::Arc};

use crate::{
    limits::{RETAINED_COPIES, RETAINED_MISSES, RETAINED_MISSES_PER_ACK},
    protocol::{
        codec::{QoS, RetainHandling},
        topic::TopicFilter,
    },
    state::{
        catalog::TopicForm,
        persistent_sessions::{
            Content, PersistentSubscription, QueueEntry, RetainedScan, SessionNumber,
        },
        replica::{
            Effect, FeatureLevel, Replica,
            apply::{
                CommandContext,
                retained_scan::{RetainedMatch, ScanStop},
            },
        },
    },
};

pub(super) struct RetainedPlan {
    /// The filters that get retained messages.
    asked: Vec<TopicFilter>,
    /// `None` if they do not fit at once, or one command cannot find them all.
    copies: Option<Vec<RetainedCopy>>,
}

struct RetainedCopy {
    content: Content,
    qos: QoS,
    form: TopicForm,
}

impl RetainedCopy {
    fn of(found: &RetainedMatch<'_>) -> Self {
        let content = Content {
            topic: found.topic.clone(),
            body: found.message.body.clone(),
        };
        Self {
            content,
            qos: found.qos,
            form: found.form,
        }
    }

    /// As the queue counts them.
    fn bytes(&self) -> u64 {
        self.content.bytes() as u64 + 64
    }
}

impl Replica {
    /// To be called before the session has these subscriptions. `None` if they are refused.
    pub(super) fn plan_retained_copies(
        &self,
        number: SessionNumber,
        subscriptions: &[PersistentSubscription],
    ) -> Option<RetainedPlan> {
        let sessions = &self.persistent_sessions;
        let kept = sessions.get(number).map(|session| &session.subscriptions);
        let gets_retained = |(at, subscription): &(usize, &PersistentSubscription)| {
            let is_new = || {
                let kept = kept.into_iter().flat_map(|kept| kept.iter());
                (kept.chain(&subscriptions[..*at])).all(|other| other.asked != subscription.asked)
            };
            subscription.qos != QoS::AtMostOnce
                && match subscription.options.retain_handling {
                    RetainHandling::Always => true,
                    handling => handling.sends(is_new()),
                }
        };
        let wanted: Vec<_> = subscriptions
            .iter()
            .enumerate()
            .filter(gets_retained)
            .collect();
        // Half of the free space stays for live messages, since a client whose queue fills up is disconnected.
        let can_wait = self.level >= FeatureLevel::RELEASE_0_6;
        let share = 1 + u32::from(can_wait);
        let free = sessions.queue(number).map_or(0, |queue| {
            queue.limits.messages.saturating_sub(queue.messages) / share
        });
        let max_copies = (free as usize).min(self.scan_limit(RETAINED_COPIES));
        let (mut copies, mut bytes) = (Vec::new(), 0);
        let mut take = |found: RetainedMatch<'_>| {
            let copy = RetainedCopy::of(&found);
            bytes += copy.bytes();
            copies.push(copy);
            copies.len() <= max_copies
        };
        let scanner = self.scanner(number, self.scan_limit(RETAINED_MISSES));
        let is_complete = scanner.is_none_or(|scanner| {
            (scanner.scan_all(wanted.iter().map(|(_, one)| *one), &mut take)).is_continue()
        });
        let fits = is_complete
            && (copies.is_empty() || sessions.has_room(number, bytes * u64::from(share), 1));
        (fits || can_wait).then(|| RetainedPlan {
            asked: wanted.iter().map(|(_, one)| one.asked.clone()).collect(),
            copies: fits.then_some(copies),
        })
    }

    pub(super) fn start_retained_copies(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        plan: RetainedPlan,
    ) {
        for asked in plan.asked {
            self.persistent_sessions.end_retained_scan(number, &asked);
            if plan.copies.is_none() {
                let scan = RetainedScan::new(asked);
                self.persistent_sessions.start_retained_scan(number, scan);
            }
        }
        match plan.copies {
            Some(copies) => self.queue_copies(step, number, copies),
            None => self.continue_retained_copies(step, number, false),
        }
    }

    /// Continues the scans of a session within another command, such as an acknowledgement or a claim.
    pub(super) fn continue_retained_copies(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        is_acknowledged: bool,
    ) {
        if !self.persistent_sessions.retained_scans(number).is_empty() {
            self.run_retained_scans(step, number, is_acknowledged, RETAINED_MISSES_PER_ACK);
        }
    }

    /// Fills the send window with waiting copies, within half of the queue's bytes. One more copy follows each acknowledgement,
    /// so that live traffic cannot starve them. None fills the queue, which would close its connection.
    pub(super) fn run_retained_scans(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        is_acknowledged: bool,
        max_misses: usize,
    ) {
        let sessions = &self.persistent_sessions;
        let Some(mut scanner) = self.scanner(number, self.scan_limit(max_misses)) else {
            return;
        };
        scanner.is_deferred = true;
        let Some((session, queue)) = sessions.get(number).zip(sessions.queue(number)) else {
            return;
        };
        let (mut copies, mut bytes) = (Vec::new(), 0);
        let mut take = |found: RetainedMatch<'_>| {
            let copy = RetainedCopy::of(&found);
            let messages = queue.messages as usize + copies.len();
            bytes += copy.bytes();
            let is_wanted = is_acknowledged && copies.is_empty()
                || messages < queue.window().into()
                    && queue.bytes + bytes <= queue.limits.bytes / 2;
            let fits = messages == 0
                || is_wanted
                    && messages + 1 < queue.limits.messages as usize
                    && sessions.has_room(number, bytes, 1);
            copies.extend(fits.then_some(copy));
            fits
        };
        let (mut done, mut current) = (0, None);
        for scan in sessions.retained_scans(number) {
            let mut scan = scan.clone();
            let subscription = session
                .subscriptions
                .iter()
                .find(|one| one.asked == scan.asked);
            let subscription = subscription.filter(|one| one.qos != QoS::AtMostOnce);
            if let Some(ControlFlow::Break(stop)) =
                subscription.map(|one| scanner.scan(one, &mut scan, &mut take))
            {
                if stop == ScanStop::BudgetSpent
                    && let Some(owner) = self.owners.get(&session.key)
                {
                    step.effects.push(Effect::RetainedScanPaused {
                        incarnation: owner.incarnation,
                        epoch: owner.epoch,
                    });
                }
                current = Some(scan);
                break;
            }
            done += 1;
        }
        self.persistent_sessions
            .update_retained_scans(number, |scans| {
                let replaced = ..done + usize::from(current.is_some());
                scans.splice(replaced, current);
            });
        self.queue_copies(step, number, copies);
    }

    fn queue_copies(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        copies: Vec<RetainedCopy>,
    ) {
        for RetainedCopy { content, qos, form } in copies {
            let message = self.persistent_sessions.message(content);
            step.effects
                .push(Effect::MessageQueued(Arc::clone(&message)));
            let entry = QueueEntry {
                message,
                qos,
                form,
                retain: true,
                is_received: false,
            };
            self.persistent_sessions.push(number, &entry);
        }
    }

    /// Earlier levels have no limits on the work of a scan.
    fn scan_limit(&self, limit: usize) -> usize {
        match self.level >= FeatureLevel::RELEASE_0_7 {
            true => limit,
            false => usize::MAX,
        }
    }
}
