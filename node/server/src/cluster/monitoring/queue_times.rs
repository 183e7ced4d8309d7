//! When the messages of persistent sessions were queued, as this node saw it.
//!
//! Queue entries have no time, but their numbers ascend. So the node samples the highest number every second, and merges
//! old samples. Of messages that were queued while it did not serve, it knows only a minimum age.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::time::Moment;

use crate::runtime::tasks::{clock, sleep_aligned};

const INTERVAL: Duration = Duration::from_secs(1);
/// A merged sample spans at most this fraction of its age.
const PRECISION: u32 = 32;
/// Merging leaves under 1,000 samples of a year. Only frequent gaps in serving reach this bound.
const MAX_SAMPLES: usize = 2_048;

/// A clone shares the samples.
#[derive(Clone, Debug, Default)]
pub struct QueueTimes(Arc<Mutex<Samples>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageAge {
    pub age: Duration,
    /// The message may be much older.
    pub is_minimum: bool,
}

#[derive(Debug, Default)]
struct Samples {
    /// The oldest first.
    samples: Vec<Sample>,
    /// When the node last sampled, unless it has stopped serving since.
    previous: Option<Moment>,
}

/// The messages after those of the previous sample, up to `last_number`, were queued between `from` and `to`.
#[derive(Clone, Copy, Debug)]
struct Sample {
    last_number: u64,
    from: Option<Moment>,
    to: Moment,
}

impl QueueTimes {
    /// `last_number` returns `None` while the node does not serve, since its state may be behind then.
    ///
    /// # Errors
    /// Never.
    pub async fn sample(
        self,
        last_number: impl Fn() -> Option<u64> + Send,
    ) -> Result<(), Infallible> {
        loop {
            let number = last_number();
            self.lock().add(clock::now(), number);
            sleep_aligned(INTERVAL).await;
        }
    }

    pub fn age(&self, number: u64) -> MessageAge {
        self.lock().age(clock::now(), number)
    }

    fn lock(&self) -> MutexGuard<'_, Samples> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Samples {
    fn add(&mut self, now: Moment, last_number: Option<u64>) {
        let from = std::mem::replace(&mut self.previous, last_number.map(|_| now));
        let known = self.samples.last().map_or(0, |sample| sample.last_number);
        let Some(last_number) = last_number.filter(|number| *number > known) else {
            return;
        };
        self.samples.push(Sample {
            last_number,
            from,
            to: now,
        });
        self.samples.dedup_by(|later, earlier| {
            let from = earlier.from.filter(|_| later.from.is_some());
            let merges =
                from.is_some_and(|from| later.to.since(from) <= now.since(later.to) / PRECISION);
            if merges {
                (earlier.last_number, earlier.to) = (later.last_number, later.to);
            }
            merges
        });
        if self.samples.len() > MAX_SAMPLES {
            self.samples.remove(0);
            self.samples[0].from = None;
        }
    }

    fn age(&self, now: Moment, number: u64) -> MessageAge {
        let at = self
            .samples
            .partition_point(|sample| sample.last_number < number);
        let sample = self.samples.get(at);
        let (from, to) = sample.map_or((self.previous, now), |sample| (sample.from, sample.to));
        MessageAge {
            age: now.since(to),
            is_minimum: from.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_stay_precise_in_a_small_table() {
        const SECONDS: u64 = 20_000;
        let mut samples = Samples::default();
        for second in 0..=SECONDS {
            samples.add(Moment(second * 1_000), Some(second));
        }
        assert!(samples.samples.len() < 500, "{}", samples.samples.len());
        for number in 1..=SECONDS {
            let found = samples.age(Moment(SECONDS * 1_000), number);
            let (age, real) = (found.age.as_secs(), SECONDS - number);
            assert!(!found.is_minimum);
            assert!(age <= real && real - age <= real / 32, "{age} for {real}");
        }
    }

    #[test]
    fn messages_from_before_the_start_or_from_a_gap_have_a_minimum_age() {
        let mut samples = Samples::default();
        for (second, number) in (0..).zip([Some(5), Some(6), None, Some(8), Some(9)]) {
            samples.add(Moment(second * 1_000), number);
        }
        let found = [5, 6, 7, 9, 10].map(|number| {
            let found = samples.age(Moment(4_500), number);
            (found.age.as_secs(), found.is_minimum)
        });
        let expected = [(4, true), (3, false), (1, true), (0, false), (0, false)];
        assert_eq!(found, expected);
    }
}
