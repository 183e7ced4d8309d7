//! Contents of queued messages that a node has no memory for: put away at any time, and read back late.

use std::sync::{Arc, Weak};

use mainstay_core::{
    ids::Index,
    shard::Fetch,
    state::{
        persistent_sessions::{Content, ContentStore, Message},
        replica::{AppliedEntry, Effect, Replica},
    },
    time::Moment,
};

use crate::{
    agenda::Ev,
    chunks::attach_files,
    invariant::Promise,
    node::{NodeNo, Part},
    simulation::Simulation,
};

/// The place of one content.
#[derive(Debug)]
struct Shelf(Content);

impl ContentStore for Shelf {
    fn read(&self, _: u32) -> Option<Content> {
        Some(self.0.clone())
    }

    fn count(&self) -> usize {
        1
    }
}

impl Simulation {
    /// The state that a snapshot of the log at an index leads to; a broken one ends the run.
    pub(crate) fn read_state(&mut self, n: NodeNo, index: Index) -> Option<Replica> {
        let at = usize::try_from(index.0).unwrap_or_default();
        let (state, mut bytes) = (&self.raft.states[at], Vec::new());
        // A backup carries the data of chunks, a snapshot only names them.
        match self.rng.chance(1, 3) {
            true => state.write_backup_to(&mut bytes),
            false => state.write_snapshot_to(&mut bytes),
        }
        .expect("the agreed state is in memory");
        let mut bytes = Some(bytes);
        let mut messages = Vec::new();
        let read = Replica::read_snapshot_from(
            || Ok::<_, std::io::Error>(bytes.take()),
            |message| {
                messages.push(Arc::downgrade(message));
                Ok(())
            },
        );
        match read {
            Ok(replica) => {
                attach_files(&replica, state);
                let chunks = replica.spools().chunks().count() as u64;
                self.counts
                    .add_many("chunk in a snapshot that was read", chunks);
                self.nodes[n].contents = messages;
                self.put_away(n);
                Some(self.planted(replica))
            }
            Err(error) => {
                self.violate(
                    Promise::AcknowledgedSurvives,
                    &format!("a snapshot cannot be read: {error}"),
                );
                None
            }
        }
    }

    /// Notes the messages that came into queues, and puts some contents away, new ones or old.
    pub(crate) fn keep(&mut self, n: NodeNo, run: &[AppliedEntry]) {
        let effects = run.iter().flat_map(|applied| &applied.effects);
        let messages = effects.filter_map(|effect| match effect {
            Effect::MessageQueued(message) => Some(Arc::downgrade(message)),
            _ => None,
        });
        self.nodes[n].contents.extend(messages);
        self.put_away(n);
        self.write_some_chunks(n);
    }

    fn put_away(&mut self, n: NodeNo) {
        let contents = std::mem::take(&mut self.nodes[n].contents);
        for message in contents {
            if !self.rng.chance(self.p.away, 100) {
                self.nodes[n].contents.push(message);
            } else if let Some(message) = Weak::<Message>::upgrade(&message)
                && let Some(content) = message.content()
            {
                message.put_away(Arc::new(Shelf(content)), 0);
                self.counts.add("content put away");
            }
        }
    }

    /// Hands over what a shard wants read back.
    pub(crate) fn send_fetches(&mut self, n: NodeNo, shard: usize) {
        let fetches = std::mem::take(&mut self.nodes[n].shards[shard].core.outbox().fetches);
        for fetch in fetches {
            let life = self.nodes[n].life;
            let at = self.now + self.read_delay();
            self.agenda
                .put(at, Ev::Fetched(n, life, shard, Box::new(fetch)));
        }
    }

    pub(crate) fn read_delay(&mut self) -> u64 {
        match self.rng.below(20) {
            // While all heals, disks are quick too.
            0 if !self.is_healing => self.rng.within(50, 3_000),
            1..=5 => self.rng.within(2, 50),
            _ => self.rng.within(0, 2),
        }
    }

    /// The disk has what a shard wanted.
    pub(crate) fn fetched(&mut self, n: NodeNo, life: u64, shard: usize, fetch: Fetch) {
        if !self.nodes[n].is_alive || self.nodes[n].life != life {
            return;
        }
        let read =
            |(position, message): (u64, Arc<Message>)| Some((position, message.read().ok()?));
        let contents = fetch.messages.into_iter().filter_map(read).collect();
        self.counts.add("contents read back");
        self.begin_input(n, shard);
        let core = &mut self.nodes[n].shards[shard].core;
        core.handle_fetched(Moment(self.now), fetch.conn, contents);
        self.wake_soon(n, Part::Shard(shard));
    }
}
