//! Clients with kept sessions that come and go on random nodes, and publishers that do the same.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use mainstay_core::protocol::codec::QoS;
use tokio::task::JoinHandle;

use super::{Login, Mark, Publishing, Visitor};

/// Of each kind; half of them use QoS 1, half QoS 2.
const CLIENTS: usize = 6;
/// Publishers count from here, so that no mark is of both.
const FIRST_PUBLISHER: usize = 100;
/// Between two messages of each publisher: 200 a second in all.
const EVERY: Duration = Duration::from_millis(30);
/// Until everything has come to everyone, after the last fault.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);

/// Six subscribers to one branch of topics, and six publishers into it.
#[derive(Debug)]
pub struct Wanderers {
    addresses: Vec<String>,
    over: Arc<AtomicBool>,
    subscribers: Vec<JoinHandle<Visitor>>,
    publishers: Vec<JoinHandle<Visitor>>,
}

/// What came of them: nothing was missing, out of order, or twice at QoS 2.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settled {
    /// Acknowledged messages, at QoS 1 and at QoS 2.
    pub acknowledged: [usize; 2],
    /// Messages that the sessions got, and how many of them were repeated.
    pub got: [usize; 2],
    /// The longest that a publisher waited for an answer on one connection.
    pub longest_wait: Duration,
}

impl fmt::Display for Settled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ([once, twice], [got, repeats]) = (self.acknowledged, self.got);
        write!(
            f,
            "{once} acknowledged at QoS 1, {twice} at QoS 2; {CLIENTS} kept sessions got {got}, {repeats} of them \
             repeated; 0 missing, 0 twice at QoS 2"
        )
    }
}

impl Wanderers {
    /// Starts them; every subscription is there before the first message. Topics begin with `prefix`.
    pub async fn start(addresses: &[String], login: &Login, prefix: &str) -> Self {
        let over = Arc::new(AtomicBool::new(false));
        let qos = |number| [QoS::AtLeastOnce, QoS::ExactlyOnce][number % 2];
        let begin = |client| wander(client, addresses.to_vec(), Arc::clone(&over));
        let mut subscribers = Vec::new();
        for number in 0..CLIENTS {
            let filter = format!("{prefix}#");
            let (filters, address) = (
                [(&*filter, qos(number))],
                &addresses[number % addresses.len()],
            );
            subscribers.push(begin(
                Visitor::subscriber(number, login, &filters, address).await,
            ));
        }
        let publisher = |number| {
            let publishing = Publishing {
                topic: format!("{prefix}{number}"),
                qos: qos(number),
                every: EVERY,
            };
            begin(Visitor::publisher(
                FIRST_PUBLISHER + number,
                login,
                publishing,
            ))
        };
        Self {
            addresses: addresses.to_vec(),
            publishers: (0..CLIENTS).map(publisher).collect(),
            subscribers,
            over,
        }
    }

    /// Ends the publishers, and then waits until every session has got all that was acknowledged, and `more`.
    ///
    /// # Panics
    /// If something is missing, came twice at QoS 2, or out of order.
    pub async fn settle(self, more: &[Mark]) -> Settled {
        self.over.store(true, Ordering::Relaxed);
        let (mut marks, mut settled) = (more.to_vec(), Settled::default());
        for (number, publisher) in self.publishers.into_iter().enumerate() {
            let mut publisher = publisher.await.expect("a client does not fail");
            publisher.stop_publishing();
            let since = Instant::now();
            while !publisher.is_done() {
                assert!(
                    since.elapsed() < SETTLED_WITHIN,
                    "a QoS 2 message has no answer"
                );
                let soon = Instant::now() + Duration::from_millis(500);
                publisher.visit(&self.addresses[0], soon, true).await;
            }
            let before = marks.len();
            marks.extend(publisher.acknowledged());
            settled.acknowledged[number % 2] += marks.len() - before;
            settled.longest_wait = settled.longest_wait.max(publisher.longest_wait());
            assert!(publisher.wrong().is_empty(), "{:?}", publisher.wrong());
        }
        for subscriber in self.subscribers {
            let mut subscriber = subscriber.await.expect("a client does not fail");
            let since = Instant::now();
            loop {
                let lacks = subscriber.lacks(marks.iter().copied());
                if lacks.is_empty() {
                    break;
                }
                let some = &lacks[..lacks.len().min(5)];
                assert!(
                    since.elapsed() < SETTLED_WITHIN,
                    "{} acknowledged messages never came: {some:?}",
                    lacks.len()
                );
                let soon = Instant::now() + Duration::from_millis(500);
                subscriber
                    .visit(&self.addresses[1 % self.addresses.len()], soon, true)
                    .await;
            }
            let wrong = subscriber.wrong();
            let some = &wrong[..wrong.len().min(5)];
            assert!(wrong.is_empty(), "{} wrong: {some:?}", wrong.len());
            let (got, repeats) = subscriber.counts();
            settled.got[0] += got;
            settled.got[1] += repeats;
        }
        settled
    }
}

/// Lets a client come and go until it is told to end.
fn wander(
    mut client: Visitor,
    addresses: Vec<String>,
    over: Arc<AtomicBool>,
) -> JoinHandle<Visitor> {
    tokio::spawn(async move {
        let mut random = 0x9e37_79b9_7f4a_7c15_u64 ^ client.number() as u64;
        let mut draw = move |below: u64| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % below
        };
        while !over.load(Ordering::Relaxed) {
            let address = &addresses[draw(addresses.len() as u64) as usize];
            let until = Instant::now() + Duration::from_millis(200 + draw(2_500));
            if !client.visit(address, until, draw(3) == 0).await {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            tokio::time::sleep(Duration::from_millis(draw(400))).await;
        }
        client
    })
}
