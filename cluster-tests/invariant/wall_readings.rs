//! How far the wall clocks that nodes used were from true time, and what that may do to the expiry of a message.
//!
//! A wall clock judges a message only on a node whose estimate of the cluster clock was interrupted. It then errs by its difference
//! from the clock that dated the message, so a run with exact clocks has no allowance in either direction.

use std::collections::BTreeMap;

use mainstay_core::time::{ClusterTime, Moment};

use crate::{conn::PubNo, node::NodeNo, simulation::Simulation};

/// By node, and by the milliseconds that its clock was ahead of true time. A shard keeps a former error until control tells it of
/// a jump.
#[derive(Debug, Default)]
pub(crate) struct WallReadings(BTreeMap<(NodeNo, i64), WallReading>);

#[derive(Clone, Copy, Debug, Default)]
struct WallReading {
    /// The last true time at which the node used it.
    last: u64,
    /// The wall clock may have judged the messages that were published up to this time.
    interrupted_until: ClusterTime,
}

impl WallReadings {
    fn since(&self, since: u64) -> impl Iterator<Item = (NodeNo, i64, WallReading)> {
        let recent = self.0.iter().filter(move |(_, one)| one.last >= since);
        recent.map(|((node, error), one)| (*node, *error, *one))
    }

    fn add(&mut self, key: (NodeNo, i64), now: u64, interrupted_until: ClusterTime) {
        let reading = self.0.entry(key).or_default();
        reading.last = now;
        reading.interrupted_until = reading.interrupted_until.max(interrupted_until);
    }
}

impl Simulation {
    pub(crate) fn note_machine_wall(&mut self, n: NodeNo) {
        let key = (n, self.nodes[n].wrong_by);
        self.wall_readings.add(key, self.now, ClusterTime(0));
    }

    pub(super) fn note_shard_wall(&mut self, n: NodeNo, shard: usize) {
        let (driver, now) = (&self.nodes[n].shards[shard], Moment(self.now));
        let Some(wall_clock) = driver.wall_clock else {
            return;
        };
        let interrupted_until = match driver.clock {
            None => ClusterTime(0),
            // An estimate that stands still covers every message so far.
            Some(estimate) if now > estimate.until => {
                estimate.interrupted_until.max(ClusterTime(self.awake()))
            }
            Some(estimate) => estimate.interrupted_until,
        };
        let key = (n, self.error_of(wall_clock.read(now)));
        self.wall_readings.add(key, self.now, interrupted_until);
    }

    /// The most by which the wall clock of one of these nodes was behind one that may have dated the message.
    pub(super) fn wall_lag(&self, message: PubNo, is_judge: impl Fn(NodeNo) -> bool) -> u64 {
        let sent = self.earliest_true_time(self.pubs[message].sent_at);
        let readings = self.wall_readings.since(sent);
        let lags = readings.filter_map(|(n, error, _)| {
            let dating = self.dating_errors(message, n).max()?;
            is_judge(n).then_some(dating - error)
        });
        lags.fold(0, i64::max).cast_unsigned()
    }

    /// The greatest age that the wall clock of one of these nodes has given the message since a true time. `None`: no
    /// interruption has let one judge it.
    pub(super) fn wall_age(
        &self,
        message: PubNo,
        since: u64,
        is_judge: impl Fn(NodeNo) -> bool,
    ) -> Option<u64> {
        let sent_at = self.pubs[message].sent_at;
        let sent = self.earliest_true_time(sent_at);
        let dated = self.least_reading(sent_at);
        let readings = self.wall_readings.since(since.max(sent));
        let ages = readings.filter_map(|(n, error, reading)| {
            if reading.interrupted_until < dated || !is_judge(n) {
                return None;
            }
            let dating = self.dating_errors(message, n).min()?;
            Some((reading.last - sent).saturating_add_signed(error - dating))
        });
        ages.max()
    }

    /// The errors of the publisher's wall clock, and of the receiver's, which dates a message that waits in a connection. A will
    /// gets the last reading that any node has put into the log.
    fn dating_errors(&self, message: PubNo, receiver: NodeNo) -> impl Iterator<Item = i64> {
        let record = &self.pubs[message];
        let may_date = move |n: NodeNo| {
            let mut senders = std::iter::once(&record.conn).chain(&record.resent_by);
            record.is_will || n == receiver || senders.any(|conn| self.conns[*conn].node == n)
        };
        let since = if record.is_will {
            0
        } else {
            self.earliest_true_time(record.sent_at)
        };
        let readings = self.wall_readings.since(since);
        readings.filter_map(move |(n, error, _)| may_date(n).then_some(error))
    }
}
