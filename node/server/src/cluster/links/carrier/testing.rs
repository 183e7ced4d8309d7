//! Shards that only carry links, and write down what comes.

use std::sync::{
    Arc, Mutex, PoisonError,
    mpsc::{Receiver, SyncSender},
};

use mainstay_core::{
    cluster::{
        lease::LeaseEnd,
        link::{Batch, ConfirmationToken},
    },
    ids::{Incarnation, Index, NodeSlot, ShardId},
    shard::OutgoingBatch,
};
use mio::{Events, Poll, Waker};
use tokio::sync::{mpsc, watch};

use super::{Arrival, Carriers, FIRST_TOKEN, LinkedPeers, Links, OpenStream, PeerEvent};
use crate::runtime::tasks::{Kind, Tasks, clock};

/// More than a test gives a shard at once.
const ITEMS: usize = 1_024;

/// One thing for a shard.
enum Item {
    Links(LinkedPeers),
    Stream(Box<OpenStream>),
    Report(Index),
    Stop,
}

/// Gives a shard its items.
struct Mailbox {
    items: SyncSender<Item>,
    waker: Waker,
}

impl Mailbox {
    fn push(&self, item: Item) {
        // A shard that has ended needs nothing more.
        if self.items.send(item).is_ok() {
            self.waker.wake().unwrap();
        }
    }
}

/// What came to one shard, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedNumbers {
    /// The first four bytes of each payload, as a number.
    pub(crate) numbers: Vec<u32>,
    pub(crate) tokens: Vec<u64>,
}

type OutgoingBatches = Arc<Mutex<Vec<(Incarnation, (NodeSlot, Incarnation), OutgoingBatch)>>>;

struct Shard {
    mailbox: Mailbox,
    outgoing: OutgoingBatches,
    got: watch::Receiver<ReceivedNumbers>,
}

/// The shards of a node.
pub(crate) struct Recorder {
    shards: Vec<Shard>,
}

impl Recorder {
    pub(crate) fn spawn(
        tasks: &Tasks,
        count: u8,
        window: &LeaseEnd,
        events: &mpsc::Sender<PeerEvent>,
    ) -> Arc<Self> {
        let shards = (0..count).map(|number| {
            let poll = Poll::new().unwrap();
            let waker = Waker::new(poll.registry(), mio::Token(0)).unwrap();
            let (items, mail) = std::sync::mpsc::sync_channel(ITEMS);
            let outgoing = OutgoingBatches::default();
            let (got_in, got) = watch::channel(ReceivedNumbers::default());
            let links = Links::new(ShardId(number), events.clone());
            let (wanted, window) = (outgoing.clone(), window.clone());
            tasks
                .spawn_thread(Kind::Shard, usize::from(number), move || {
                    run(poll, links, &mail, &wanted, &got_in, &window)
                })
                .unwrap();
            Shard {
                mailbox: Mailbox { items, waker },
                outgoing,
                got,
            }
        });
        Arc::new(Self {
            shards: shards.collect(),
        })
    }

    /// What a shard got so far.
    pub(crate) fn got(&self, shard: u8) -> watch::Receiver<ReceivedNumbers> {
        self.shards[usize::from(shard)].got.clone()
    }

    /// Messages and answers, as a shard's core has them for another node.
    pub(crate) fn push(
        &self,
        shard: u8,
        from: Incarnation,
        to: (NodeSlot, Incarnation),
        batch: Batch,
        taken: Vec<ConfirmationToken>,
    ) {
        let shard = &self.shards[usize::from(shard)];
        let batch = OutgoingBatch { batch, taken };
        let mut outgoing = shard.outgoing.lock().unwrap();
        outgoing.push((from, to, batch));
        drop(outgoing);
        // It looks at the outgoing too when anything comes.
        shard.mailbox.push(Item::Report(Index(0)));
    }

    pub(crate) fn stop(&self) {
        for shard in &self.shards {
            shard.mailbox.push(Item::Stop);
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Carriers for Recorder {
    fn count(&self) -> u8 {
        u8::try_from(self.shards.len()).unwrap()
    }

    fn set_links(&self, links: &LinkedPeers) {
        for shard in &self.shards {
            shard.mailbox.push(Item::Links(links.clone()));
        }
    }

    fn carry(&self, carry: OpenStream) {
        let shard = usize::from(carry.number.0) % self.shards.len();
        self.shards[shard]
            .mailbox
            .push(Item::Stream(Box::new(carry)));
    }

    fn report(&self, index: Index) {
        self.shards[0].mailbox.push(Item::Report(index));
    }
}

/// The rounds of a shard's driver, as far as links need them.
fn run(
    mut poll: Poll,
    mut links: Links,
    mail: &Receiver<Item>,
    outgoing: &OutgoingBatches,
    got: &watch::Sender<ReceivedNumbers>,
    window: &LeaseEnd,
) -> std::io::Result<()> {
    let mut events = Events::with_capacity(64);
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let now = clock::now();
        let deadline = links.next_deadline(now);
        poll.poll(&mut events, deadline.map(|deadline| deadline.since(now)))?;
        let now = clock::now();
        for event in &events {
            if event.token().0 >= FIRST_TOKEN {
                links.handle_event(event);
            }
        }
        // Before the mail: what these outgoing rest on is in it.
        let waiting = std::mem::take(&mut *outgoing.lock().unwrap_or_else(PoisonError::into_inner));
        for item in mail.try_iter() {
            match item {
                Item::Links(linked) => links.set_links(linked),
                Item::Stream(plug) => links.plug(now, poll.registry(), *plug),
                Item::Report(index) => links.set_report(index),
                Item::Stop => return Ok(()),
            }
        }
        links.read(&mut buffer, |Arrival { batch, taken, .. }| {
            got.send_modify(|got| {
                let payloads = batch.iter().map(|message| message.unwrap().body.payload);
                let number = |payload: &[u8]| u32::from_le_bytes(payload[..4].try_into().unwrap());
                got.numbers.extend(payloads.map(number));
                got.tokens.extend(taken.iter().map(|token| token.rest()));
            });
        });
        for (from, to, batch) in waiting {
            links.push(from, to, batch);
        }
        links.send(now, || window.is_open(clock::now()));
    }
}
