//! Sends the results of a transform, and derives the response about the original messages from those of the target.
//!
//! An original is delivered when all its results are. If the program fails on it or the target rejects one of its results, it
//! becomes a dead letter itself, so that it can be replayed after a fix.
//!
//! A retry continues after the confirmed results. Otherwise a target that takes only a few at a time, such as one with a rate
//! limit, would get the same ones forever.

use std::collections::BTreeSet;

use crate::{
    forwarding::{ForwarderBug, Message, Response, TargetFault},
    state::injected_bug::InjectedBug,
};

/// The results of one message, or why the program failed on it.
pub type Transformed = Result<Vec<Message>, String>;

/// Call [`Self::poll_request`] and [`Self::handle_response`] in turn, then [`Self::finish`].
#[derive(Debug)]
pub struct ResultBatch {
    originals: Vec<Original>,
    /// The results that the target has neither confirmed nor rejected.
    results: Vec<Message>,
    /// For each of them, the index of its original.
    origins: Vec<usize>,
    /// How many of them the current request has.
    sent: usize,
    /// The response that stopped the sending.
    failure: Option<Response>,
    bug: InjectedBug<ForwarderBug>,
}

#[derive(Debug)]
struct Original {
    open_results: usize,
    is_filtered: bool,
    error: Option<String>,
}

impl ResultBatch {
    /// `transformed` has the outcomes of the first `messages` of a request, and at least one.
    pub fn new(messages: &[Message], transformed: Vec<Transformed>) -> Self {
        let (mut originals, mut results, mut origins) = (Vec::new(), Vec::new(), Vec::new());
        for (message, outcome) in messages.iter().zip(transformed) {
            let (before, is_filtered) = (results.len(), outcome.as_ref().is_ok_and(Vec::is_empty));
            let confirmed = message.confirmed_results.into();
            let error = outcome
                .map(|own| results.extend(own.into_iter().skip(confirmed)))
                .err();
            origins.resize(results.len(), originals.len());
            originals.push(Original {
                open_results: results.len() - before,
                is_filtered,
                error,
            });
        }
        Self {
            originals,
            results,
            origins,
            sent: 0,
            failure: None,
            bug: InjectedBug::default(),
        }
    }

    #[cfg(any(test, feature = "plant"))]
    pub fn plant(&mut self, bug: ForwarderBug) {
        self.bug = InjectedBug::new(bug);
    }

    /// At most `size` results, of at most `bytes` unless it is a single one.
    pub fn poll_request(&mut self, size: usize, bytes: usize) -> Option<&[Message]> {
        if self.results.is_empty() || self.failure.is_some() {
            return None;
        }
        let mut total = 0;
        let fitting = self.results.iter().take(size).take_while(|result| {
            total += result.bytes.len();
            total <= bytes
        });
        self.sent = fitting.count().max(1);
        Some(&self.results[..self.sent])
    }

    pub fn handle_response(&mut self, response: Response) {
        let origin = self.origins[0];
        match response {
            Response::Delivered => self.settle((0..self.sent).collect(), Vec::new()),
            Response::Rejected(error) if self.origins[self.sent - 1] == origin => {
                let own = self.origins.iter().take_while(|other| **other == origin);
                self.settle((1..own.count()).collect(), vec![(0, error)]);
            }
            Response::Partial {
                delivered,
                rejected,
                fault,
            } => {
                let before = self.results.len();
                self.settle(delivered, rejected);
                let is_stuck = self.results.len() == before;
                let stuck = || is_stuck.then(TargetFault::no_progress);
                self.failure = fault.or_else(stuck).map(Response::Failed);
            }
            // The forwarder splits or retries the originals.
            failure => self.failure = Some(failure),
        }
    }

    /// The response about the `messages` of the request, and how many of those that it calls delivered had no result.
    /// The others remember their confirmed results for the next attempt.
    pub fn finish(self, messages: &mut [Message]) -> (Response, u32) {
        // Backwards, so that the first open result of each original decides.
        for (result, &origin) in self.results.iter().zip(&self.origins).rev() {
            if self.originals[origin].error.is_none() {
                messages[origin].confirmed_results = result.result;
            }
        }
        let (mut delivered, mut rejected, mut filtered) = (Vec::new(), Vec::new(), 0);
        // A message must not be done before an earlier one of its key.
        let mut open_keys = BTreeSet::new();
        for (index, (original, message)) in
            self.originals.into_iter().zip(&mut *messages).enumerate()
        {
            // A replay sends all results, so a dead letter need not wait for the others.
            let is_open = original.open_results > 0 && original.error.is_none();
            let is_skipped = self.bug.has(ForwarderBug::DeliveredAfterFirstResult)
                && message.confirmed_results > 0;
            if is_open && !is_skipped || open_keys.contains(&message.key()) {
                open_keys.insert(message.key());
                continue;
            }
            filtered += u32::from(original.is_filtered);
            message.is_filtered = original.is_filtered;
            match original.error {
                Some(error) => rejected.push((index, error)),
                None => delivered.push(index),
            }
        }
        let response = match self.failure {
            _ if delivered.len() == messages.len() => Response::Delivered,
            Some(failure) if delivered.is_empty() && rejected.is_empty() => failure,
            failure => Response::Partial {
                delivered,
                rejected,
                fault: match failure {
                    Some(Response::Failed(fault)) => Some(fault),
                    _ => None,
                },
            },
        };
        (response, filtered)
    }

    /// Removes the results at these indexes.
    fn settle(&mut self, done: Vec<usize>, rejected: Vec<(usize, String)>) {
        let mut is_open = vec![true; self.results.len()];
        let rejected = rejected.into_iter().map(|(at, error)| (at, Some(error)));
        for (at, error) in done.into_iter().map(|at| (at, None)).chain(rejected) {
            if is_open.get_mut(at).is_some_and(std::mem::take) {
                let original = &mut self.originals[self.origins[at]];
                original.open_results -= 1;
                original.error = original.error.take().or(error);
            }
        }
        let (mut results, mut origins) = (is_open.iter(), is_open.iter());
        self.results.retain(|_| results.next() == Some(&true));
        self.origins.retain(|_| origins.next() == Some(&true));
    }
}
