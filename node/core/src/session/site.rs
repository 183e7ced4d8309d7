//! What a center keeps of the connection of a site: its state topic, and how long its messages are in transit.

use std::time::Duration;

use crate::{protocol::topic::TopicName, time::Moment};

/// Two monotonic clocks may drift apart by one part in so many, which is the most that NTP corrects.
const DRIFT: u64 = 2_000;

#[derive(Debug)]
pub(crate) struct Site {
    pub state_topic: TopicName,
    /// When the bridge's count of milliseconds was 0, if its fastest message took no time.
    start: Option<Moment>,
    /// When `start` was last corrected.
    corrected: Moment,
}

impl Site {
    pub(crate) fn new(state_topic: TopicName) -> Self {
        Self {
            state_topic,
            start: None,
            corrected: Moment::default(),
        }
    }

    /// How long a message has waited in sockets and on the link. `sent` is [`crate::protocol::origin::SiteOrigin::sent`].
    pub(crate) fn transit(&mut self, now: Moment, sent: u64) -> Duration {
        let drift = now.0.saturating_sub(self.corrected.0) / DRIFT;
        self.corrected.0 += drift * DRIFT;
        let latest = now.0.saturating_sub(sent);
        // The first message is the bridge's state. The CONNACK cannot be the start, since its own delay would count forever.
        let start = (self.start).map_or(latest, |start| latest.min(start.0 + drift));
        self.start = Some(Moment(start));
        Duration::from_millis(latest - start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_counts_and_the_drift_of_a_clock_does_not() {
        const DAY: u64 = 86_400_000;
        let mut site = Site::new(TopicName::new("t").unwrap());
        let mut transit = |now, sent| site.transit(Moment(now), sent).as_secs();
        assert_eq!(transit(1_000, 0), 0);
        assert_eq!(transit(1_100, 50), 0);
        assert_eq!(transit(21_500, 100), 20);
        assert_eq!(transit(21_600, 20_590), 0);
        assert_eq!(transit(1_000 + DAY, DAY - 8_000), 0, "the site's is slow");
        assert_eq!(transit(6_100 + DAY, DAY - 8_000), 5);
        assert_eq!(transit(1_000 + 2 * DAY, 2 * DAY + 8_000), 0, "it is fast");
    }
}
