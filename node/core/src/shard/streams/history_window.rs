//! The history that a connection has not acknowledged, and how much of its send window that may take.
//!
//! A live message waits until the client has worked through the history in flight, so the limit is what the client handles in a
//! second. The rate is measured over a full window, without its longest pause: in that pause the client had nothing to
//! acknowledge, or waited for its timer or the network. Such a client therefore gets its whole send window.

use std::{collections::VecDeque, time::Duration};

use crate::{protocol::codec::PacketId, time::Moment};

/// Two seconds of work for a client that handles eight messages a second.
const INITIAL_LIMIT: usize = 16;
/// Only acknowledgements tell how fast a client reads, so a further message is raised to QoS 1.
const MAX_QOS_0_RUN: u8 = 3;
/// A full window must contain a message that the client acknowledges.
const MIN_LIMIT: usize = MAX_QOS_0_RUN as usize + 1;
/// The largest growth per measurement. A stalled network delivers the acknowledgements of a slow client all at once.
const MAX_GROWTH: usize = 4;
const TARGET_DELAY: Duration = Duration::from_secs(1);
/// One part in so many of the send window is reserved for live messages, which would otherwise wait for an acknowledgement.
const RESERVE_DIVISOR: usize = 16;
/// A client that is silent for so long may acknowledge only full windows, so the reserve ends.
const RESERVE_SECONDS: u64 = 15;

#[derive(Debug)]
pub(super) struct HistoryWindow {
    /// In the order in which they were sent.
    in_flight: VecDeque<SentMessage>,
    /// The messages of `in_flight`, and those at QoS 0 before and after them.
    messages: usize,
    /// The messages at QoS 0 since the last at QoS 1.
    qos_0_run: u8,
    /// The limit of `messages` while the client acknowledges.
    limit: usize,
    measurement: Option<Measurement>,
    last_ack: Option<Moment>,
    /// The last acknowledgement, or the first message after all were acknowledged.
    last_progress: Moment,
    pub(super) has_live_subscriptions: bool,
    /// See [`RESERVE_SECONDS`].
    needs_whole_window: bool,
}

#[derive(Debug)]
struct SentMessage {
    id: PacketId,
    /// The message itself, and the run at QoS 0 before it.
    messages: u8,
    /// The low bits of its reader's number.
    reader: u32,
    offset: u64,
}

/// Times the acknowledgements of as many messages as were in flight when the window became full.
#[derive(Debug)]
struct Measurement {
    began: Moment,
    messages: usize,
    acknowledged: usize,
    longest_pause: Duration,
}

impl Default for HistoryWindow {
    fn default() -> Self {
        Self {
            in_flight: VecDeque::new(),
            messages: 0,
            qos_0_run: 0,
            limit: INITIAL_LIMIT,
            measurement: None,
            last_ack: None,
            last_progress: Moment::default(),
            has_live_subscriptions: false,
            needs_whole_window: false,
        }
    }
}

impl HistoryWindow {
    /// Whether the readers may send another message now.
    #[inline]
    pub(super) fn has_room(&mut self, now: Moment, send_window: u16) -> bool {
        let (idle_seconds, send_window) = (self.idle_seconds(now), usize::from(send_window));
        self.needs_whole_window |= idle_seconds >= RESERVE_SECONDS;
        let is_reserved = self.has_live_subscriptions
            && !self.needs_whole_window
            && self.in_flight.len() >= send_window - send_window / RESERVE_DIVISOR;
        // A client may acknowledge nothing until it has more, so its limit doubles with each second of silence.
        !is_reserved && self.messages < self.limit << idle_seconds.min(16)
    }

    /// A reader has stopped at this window or at the send window. Only then do acknowledgements show the client's own rate.
    pub(super) fn handle_full(&mut self, now: Moment) {
        if self.measurement.is_none() && !self.in_flight.is_empty() {
            self.measurement = Some(Measurement {
                began: now,
                messages: self.messages - usize::from(self.qos_0_run),
                acknowledged: 0,
                longest_pause: Duration::ZERO,
            });
        }
    }

    /// Whether the client has messages, and has acknowledged none lately.
    pub(super) fn is_stalled(&self, now: Moment) -> bool {
        !self.in_flight.is_empty() && self.last_ack.is_none_or(|at| now.since(at) >= TARGET_DELAY)
    }

    /// For about how long the client has had messages and acknowledged none.
    fn idle_seconds(&self, now: Moment) -> u64 {
        match self.in_flight.is_empty() {
            true => 0,
            false => (now.0 / 1_000).saturating_sub(self.last_progress.0 / 1_000 + 1),
        }
    }

    /// When the limit may grow without an acknowledgement. All connections share these moments.
    pub(super) fn next_growth(now: Moment) -> Moment {
        Moment((now.0 / 1_000 + 1) * 1_000)
    }

    pub(super) fn push(&mut self, now: Moment, id: PacketId, reader: u64, offset: u64) {
        if self.in_flight.is_empty() {
            self.last_progress = now;
        }
        let (messages, reader) = (std::mem::take(&mut self.qos_0_run) + 1, reader as u32);
        self.in_flight.push_back(SentMessage {
            id,
            messages,
            reader,
            offset,
        });
        self.messages += 1;
    }

    /// Whether the next message may go without an acknowledgement. A silent client's further messages all count in its send window.
    pub(super) fn takes_qos_0(&self) -> bool {
        self.qos_0_run < MAX_QOS_0_RUN && self.messages < self.limit
    }

    pub(super) fn push_qos_0(&mut self) {
        self.qos_0_run += 1;
        self.messages += 1;
    }

    pub(super) fn handle_ack(&mut self, now: Moment, id: PacketId) {
        let at = self.in_flight.iter().position(|sent| sent.id == id);
        let Some(sent) = at.and_then(|at| self.in_flight.remove(at)) else {
            return;
        };
        self.messages -= usize::from(sent.messages);
        if let Some(measurement) = &mut self.measurement {
            let pause = now.since(self.last_progress.max(measurement.began));
            measurement.longest_pause = measurement.longest_pause.max(pause);
            measurement.acknowledged += usize::from(sent.messages);
        }
        if let Some(measurement) =
            (self.measurement).take_if(|one| one.acknowledged >= one.messages)
        {
            self.limit = measurement.limit(now);
        }
        (self.last_ack, self.last_progress) = (Some(now), now);
    }

    /// The lowest offset that a reader has sent and the client has not acknowledged.
    pub(super) fn first_offset(&self, reader: u64) -> Option<u64> {
        let own = self
            .in_flight
            .iter()
            .find(|sent| sent.reader == reader as u32);
        own.map(|sent| sent.offset)
    }

    /// A reader goes on elsewhere, so what it has sent no longer holds its position.
    pub(super) fn disown(&mut self, reader: u64) {
        for sent in self
            .in_flight
            .iter_mut()
            .filter(|sent| sent.reader == reader as u32)
        {
            sent.reader = 0;
        }
    }
}

impl Measurement {
    /// Enough messages for the pause and for [`TARGET_DELAY`], at the rate outside the pause.
    fn limit(&self, now: Moment) -> usize {
        let busy = now.since(self.began).saturating_sub(self.longest_pause);
        let growth = (TARGET_DELAY + self.longest_pause).div_duration_f64(busy);
        let limit = self.messages as f64 * growth.min(MAX_GROWTH as f64);
        MIN_LIMIT.max(limit as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEND_WINDOW: u16 = 1_024;
    const RUN_MS: u64 = 120_000;

    /// All times are in milliseconds.
    #[derive(Clone, Copy, Debug, Default)]
    struct Client {
        round_trip: u64,
        /// The time to handle one message.
        service: u64,
        /// The client acknowledges at multiples of this; 0 is at once.
        period: u64,
        /// The time between two new messages of the stream; 0 for an endless history.
        arrival: u64,
    }

    /// Returns how many messages were sent in the second half of a run, and the longest time that one waited in the client.
    fn run(client: Client, mut window: Option<HistoryWindow>) -> (u64, u64) {
        let (mut acks, mut id) = (VecDeque::new(), PacketId::MIN);
        let (mut sent, mut counted, mut busy_until, mut longest_wait) = (0, 0, 0, 0);
        for now in 1..RUN_MS {
            while let Some((_, id)) = acks.pop_front_if(|(at, _)| *at <= now) {
                window
                    .iter_mut()
                    .for_each(|one| one.handle_ack(Moment(now), id));
            }
            while sent * client.arrival <= now {
                let has_room = window
                    .as_mut()
                    .is_none_or(|one| one.has_room(Moment(now), SEND_WINDOW));
                if !has_room || acks.len() == usize::from(SEND_WINDOW) {
                    window
                        .iter_mut()
                        .for_each(|one| one.handle_full(Moment(now)));
                    break;
                }
                window
                    .iter_mut()
                    .for_each(|one| one.push(Moment(now), id, 1, 0));
                let received = now + 1 + client.round_trip / 2;
                longest_wait = longest_wait.max(u64::saturating_sub(busy_until, received));
                busy_until = received.max(busy_until) + client.service;
                let acknowledged = busy_until.next_multiple_of(client.period.max(1));
                acks.push_back((acknowledged + client.round_trip / 2, id));
                (id, sent, counted) = (id.next(), sent + 1, counted + u64::from(now >= RUN_MS / 2));
            }
        }
        (counted, longest_wait)
    }

    #[test]
    fn a_reader_gets_as_much_as_a_live_subscriber_at_any_rhythm_and_round_trip() {
        for period in [0, 500, 1_000, 2_000, 3_000, 5_000, 10_000] {
            for (round_trip, arrival) in [100, 800, 1_200, 3_000]
                .into_iter()
                .flat_map(|trip| [(trip, 0), (trip, 5)])
            {
                let client = Client {
                    round_trip,
                    period,
                    arrival,
                    ..Client::default()
                };
                let (history, live) = (
                    run(client, Some(HistoryWindow::default())).0,
                    run(client, None).0,
                );
                assert!(
                    history * 100 >= live * 97,
                    "{client:?}: {history} of {live}"
                );
            }
        }
    }

    #[test]
    fn a_client_that_handles_one_message_at_a_time_stays_busy_and_has_at_most_two_seconds_of_work()
    {
        for service in [2, 5, 20, 100] {
            for round_trip in [0, 200, 1_200] {
                let client = Client {
                    round_trip,
                    service,
                    ..Client::default()
                };
                let (history, longest_wait) = run(client, Some(HistoryWindow::default()));
                assert!(
                    history * 100 >= RUN_MS / 2 / service * 90,
                    "{client:?}: {history}"
                );
                assert!(longest_wait <= 2_000, "{client:?}: {longest_wait}");
            }
        }
    }

    /// Sends all that the window takes, at QoS 0 where it may. Returns how many were at QoS 0.
    fn fill(window: &mut HistoryWindow, now: Moment) -> usize {
        let mut at_qos_0 = 0;
        while window.in_flight.len() < SEND_WINDOW.into() && window.has_room(now, SEND_WINDOW) {
            at_qos_0 += usize::from(window.takes_qos_0());
            match window.takes_qos_0() {
                true => window.push_qos_0(),
                false => window.push(now, PacketId::MIN, 1, 0),
            }
        }
        at_qos_0
    }

    #[test]
    fn a_silent_client_gets_only_its_first_messages_at_qos_0() {
        let mut window = HistoryWindow::default();
        let at_qos_0 = [0, 5_000].map(|now| fill(&mut window, Moment(now)));
        assert_eq!((at_qos_0, window.messages), ([12, 0], 256));
    }

    #[test]
    fn live_subscriptions_keep_a_part_of_the_send_window_unless_the_client_waits_for_all_of_it() {
        let mut window = HistoryWindow {
            has_live_subscriptions: true,
            ..HistoryWindow::default()
        };
        let in_flight = [0, 10_000, 16_000].map(|now| {
            fill(&mut window, Moment(now));
            window.in_flight.len()
        });
        assert_eq!(in_flight, [4, 960, 1_024]);
    }
}
