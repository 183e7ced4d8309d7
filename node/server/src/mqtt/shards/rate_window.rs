//! The recent rates of one connection.
//!
//! The driver counts once per read and per flush. There is no timer: the next count or reading rolls the window.

use mainstay_core::time::Moment;

/// Rates are averages over the current period and the previous one.
const PERIOD_MS: u64 = 5_000;
/// Keeps the first packets of a connection from looking like a flood.
const MIN_SPAN_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RateWindow {
    period: u32,
    current: Counts,
    previous: Counts,
}

/// They saturate at about 850 MB/s.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    received_messages: u32,
    received_bytes: u32,
    sent_bytes: u32,
}

/// Per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Rates {
    pub(super) received_messages: f64,
    pub(super) received_bytes: f64,
    pub(super) sent_bytes: f64,
}

impl RateWindow {
    #[inline]
    pub(super) fn add_received(&mut self, now: Moment, messages: u64, bytes: usize) {
        self.roll(now);
        add(&mut self.current.received_messages, messages);
        add(&mut self.current.received_bytes, bytes as u64);
    }

    #[inline]
    pub(super) fn add_sent(&mut self, now: Moment, bytes: usize) {
        self.roll(now);
        add(&mut self.current.sent_bytes, bytes as u64);
    }

    pub(super) fn rates(mut self, accepted: Moment, now: Moment) -> Rates {
        self.roll(now);
        let age = now.0.saturating_sub(accepted.0);
        let span = (PERIOD_MS + now.0 % PERIOD_MS).min(age).max(MIN_SPAN_MS);
        let rate = |count: fn(&Counts) -> u32| {
            let sum = f64::from(count(&self.current)) + f64::from(count(&self.previous));
            sum * 1_000.0 / span as f64
        };
        Rates {
            received_messages: rate(|counts| counts.received_messages),
            received_bytes: rate(|counts| counts.received_bytes),
            sent_bytes: rate(|counts| counts.sent_bytes),
        }
    }

    #[inline]
    fn roll(&mut self, now: Moment) {
        let period = u32::try_from(now.0 / PERIOD_MS).unwrap_or(u32::MAX);
        if period != self.period {
            let ended = std::mem::take(&mut self.current);
            let is_next = period.wrapping_sub(self.period) == 1;
            self.previous = if is_next { ended } else { Counts::default() };
            self.period = period;
        }
    }
}

#[inline]
fn add(counter: &mut u32, count: u64) {
    *counter = counter.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_rate_is_exact_and_ends_within_two_periods() {
        let (accepted, mut window) = (Moment(103_000), RateWindow::default());
        let expected = Rates {
            received_messages: 20.0,
            received_bytes: 300.0,
            sent_bytes: 70.0,
        };
        for millis in (103_000..130_000).step_by(100) {
            if millis >= 104_000 {
                assert_eq!(window.rates(accepted, Moment(millis)), expected, "{millis}");
            }
            window.add_received(Moment(millis), 2, 30);
            window.add_sent(Moment(millis), 7);
        }
        assert!(window.rates(accepted, Moment(134_999)).sent_bytes > 0.0);
        assert_eq!(window.rates(accepted, Moment(135_000)), Rates::default());
    }
}
