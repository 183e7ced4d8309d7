//! The MQTT 3.1.1 client of the Rust tests: it reads in the background, and remembers when things came.
//!
//! It acknowledges every delivery at once, counts every byte that arrives (so that "nothing came" can be said of
//! the connection and not of packets alone), never reconnects by itself, and never sends what was not asked for.
//! Packets are framed by [`Connection`], and the protocol state is in [`Session`].

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use mainstay_core::protocol::codec::{
    PublishHead, QoS, SubackCode, encode_disconnect, encode_pingreq, encode_publish,
    encode_subscribe, encode_unsubscribe,
};
use tokio::{
    io::AsyncWriteExt,
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
    sync::{Mutex as AsyncMutex, mpsc, oneshot, watch},
    task::JoinHandle,
    time::timeout,
};

use super::{
    Connection,
    session::{Answer, Session},
};

/// Deliveries that wait for the test; above it the client does not read on, as a slow client would.
const INCOMING: usize = 65_536;

/// A PUBLISH that came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub topic: String,
    pub payload: Vec<u8>,
    /// Its quality of service.
    pub qos: QoS,
    /// Whether it comes from what is stored.
    pub retain: bool,
    /// Whether it may have come before.
    pub dup: bool,
    pub at: Instant,
}

/// A connection that was accepted.
#[derive(Debug)]
pub struct Client {
    local: SocketAddr,
    session_present: bool,
    shared: Arc<Shared>,
    incoming: AsyncMutex<mpsc::Receiver<Received>>,
    reader: JoinHandle<()>,
    pinger: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    writer: AsyncMutex<OwnedWriteHalf>,
    session: Session,
    violation: OnceLock<String>,
    bytes: AtomicU64,
    ended: watch::Sender<Option<Ended>>,
    reads: watch::Sender<bool>,
}

#[derive(Clone, Debug)]
struct Ended {
    at: Instant,
    why: String,
}

impl Client {
    pub(super) fn start(
        local: SocketAddr,
        connection: Connection,
        session: Session,
        session_present: bool,
        keep_alive: u16,
    ) -> Self {
        let (sender, incoming) = mpsc::channel(INCOMING);
        let (read, write) = connection.into_split();
        let shared = Arc::new(Shared {
            writer: AsyncMutex::new(write),
            session,
            violation: OnceLock::new(),
            bytes: AtomicU64::new(read.buffered() as u64),
            ended: watch::Sender::new(None),
            reads: watch::Sender::new(true),
        });
        let reading = Arc::clone(&shared);
        let reader = tokio::spawn(async move {
            let why = reading.read_all(read, &sender).await;
            reading.end(why);
        });
        let pinging = Arc::clone(&shared);
        let pinger = (keep_alive > 0).then(|| {
            let period = Duration::from_secs(keep_alive.into()) / 2;
            tokio::spawn(async move {
                let mut out = Vec::new();
                encode_pingreq(&mut out);
                while pinging.write(&out).await.is_ok() {
                    tokio::time::sleep(period).await;
                }
            })
        });
        Self {
            local,
            session_present,
            shared,
            incoming: AsyncMutex::new(incoming),
            reader,
            pinger,
        }
    }

    /// Sends a PUBLISH at QoS 0.
    ///
    /// # Errors
    /// If the connection has ended.
    pub async fn publish0(&self, topic: &str, payload: &[u8], retain: bool) -> Result<(), String> {
        let head = PublishHead {
            properties: None,
            dup: false,
            qos: QoS::AtMostOnce,
            retain,
            topic: &[topic],
            packet_id: None,
        };
        let mut out = Vec::new();
        encode_publish(&mut out, &head, payload).map_err(|error| error.to_string())?;
        self.shared.write(&out).await
    }

    /// Sends a PUBLISH at QoS 1. When it has been sent, gives what waits for its PUBACK: the time at which that came.
    ///
    /// # Errors
    /// If the connection has ended; the same of the waiting part, which then knows nothing of the message.
    pub async fn publish1(
        &self,
        topic: &str,
        payload: &[u8],
        retain: bool,
    ) -> Result<impl Future<Output = Result<Instant, String>> + Send + use<>, String> {
        let (answer, written) = self.publish(topic, payload, QoS::AtLeastOnce, retain).await;
        written?;
        let shared = Arc::clone(&self.shared);
        Ok(async move {
            match answer.await {
                Ok(Answer::Acknowledged(at)) => Ok(at),
                Ok(other) => Err(format!("expected PUBACK, found {other:?}")),
                Err(_) => Err(shared.why_ended()),
            }
        })
    }

    /// Sends a PUBLISH at QoS 1 or 2. Returns the receiver of its PUBACK or PUBREC even if the write fails, because the session
    /// resends a message at QoS 2 on its next connection.
    pub(super) async fn publish(
        &self,
        topic: &str,
        payload: &[u8],
        qos: QoS,
        retain: bool,
    ) -> (oneshot::Receiver<Answer>, Result<(), String>) {
        let (out, answer) = self.shared.session.publish(topic, payload, qos, retain);
        (answer, self.shared.write(&out).await)
    }

    /// Subscribes; gives the codes and when they came.
    ///
    /// # Errors
    /// If the connection ended before.
    pub async fn subscribe(
        &self,
        filters: &[(&str, QoS)],
    ) -> Result<(Vec<SubackCode>, Instant), String> {
        let (id, answer) = self.shared.session.request();
        let mut out = Vec::new();
        encode_subscribe(&mut out, id, filters).map_err(|error| error.to_string())?;
        self.shared.write(&out).await?;
        match answer.await {
            Ok(Answer::Granted(codes, at)) => Ok((codes, at)),
            Ok(other) => Err(format!("expected SUBACK {id}, found {other:?}")),
            Err(_) => Err(self.shared.why_ended()),
        }
    }

    /// Subscribes to filters at QoS 1 that must all be granted.
    ///
    /// # Panics
    /// If one is not.
    pub async fn subscribe_all(&self, filters: &[&str]) -> Instant {
        let asked: Vec<_> = filters
            .iter()
            .map(|filter| (*filter, QoS::AtLeastOnce))
            .collect();
        let (codes, at) = self.subscribe(&asked).await.expect("the connection stands");
        assert!(
            codes.iter().all(|code| *code != SubackCode::Failure),
            "{filters:?}: {codes:?}"
        );
        at
    }

    /// Unsubscribes.
    ///
    /// # Errors
    /// If the connection ended before.
    pub async fn unsubscribe(&self, filters: &[&str]) -> Result<(), String> {
        let (id, answer) = self.shared.session.request();
        let mut out = Vec::new();
        encode_unsubscribe(&mut out, id, filters).map_err(|error| error.to_string())?;
        self.shared.write(&out).await?;
        answer.await.map(drop).map_err(|_| self.shared.why_ended())
    }

    /// The next delivery; nothing once the connection has ended and all were taken.
    pub async fn next(&self) -> Option<Received> {
        self.incoming.lock().await.recv().await
    }

    /// The next delivery, if one comes within `most`.
    pub async fn next_within(&self, most: Duration) -> Option<Received> {
        timeout(most, self.next()).await.ok().flatten()
    }

    /// The client's own end of the connection.
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// The flag of its CONNACK.
    pub(super) fn session_present(&self) -> bool {
        self.session_present
    }

    /// How the broker violated the protocol, if that ended the connection.
    pub(super) fn violation(&self) -> Option<String> {
        self.shared.violation.get().cloned()
    }

    /// Bytes that came so far.
    pub fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::SeqCst)
    }

    /// When the connection ended, if it has.
    pub fn ended_at(&self) -> Option<Instant> {
        self.shared.ended.borrow().as_ref().map(|ended| ended.at)
    }

    /// Stops reading, as a device that sleeps does, or reads on.
    pub fn set_reading(&self, reads: bool) {
        self.shared.reads.send_replace(reads);
    }

    /// Waits for the end of the connection.
    pub async fn ended(&self) -> Instant {
        let mut ended = self.shared.ended.subscribe();
        let seen = ended.wait_for(Option::is_some).await;
        seen.ok()
            .and_then(|ended| ended.as_ref().map(|ended| ended.at))
            .unwrap_or_else(Instant::now)
    }

    /// Ends with a DISCONNECT.
    pub async fn disconnect(self) {
        let mut out = Vec::new();
        encode_disconnect(&mut out);
        let _ended_already = self.shared.write(&out).await;
        self.cut().await;
    }

    /// Ends the connection in order; gives what had come and was not taken yet. All of it may be acknowledged.
    pub async fn finish(mut self) -> Vec<Received> {
        let received = self.stop().await;
        let mut out = Vec::new();
        encode_disconnect(&mut out);
        let _ended_already = self.shared.write(&out).await;
        received
    }

    /// Stops reading for good, and returns the deliveries that were not taken yet. Call it once.
    pub(super) async fn stop(&mut self) -> Vec<Received> {
        self.reader.abort();
        let _aborted = (&mut self.reader).await;
        let incoming = self.incoming.get_mut();
        std::iter::from_fn(|| incoming.try_recv().ok()).collect()
    }

    /// Ends without a word.
    pub async fn cut(self) {
        self.reader.abort();
        let _ended_already = self.shared.writer.lock().await.shutdown().await;
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.reader.abort();
        if let Some(pinger) = &self.pinger {
            pinger.abort();
        }
    }
}

impl Shared {
    /// Fails after the end of the connection, so that nobody waits for the answer to a later request.
    async fn write(&self, bytes: &[u8]) -> Result<(), String> {
        if self.ended.borrow().is_some() {
            return Err(self.why_ended());
        }
        self.writer
            .lock()
            .await
            .write_all(bytes)
            .await
            .map_err(|error| error.to_string())
    }

    fn why_ended(&self) -> String {
        self.ended.borrow().as_ref().map_or_else(
            || "the client was dropped".to_owned(),
            |ended| ended.why.clone(),
        )
    }

    fn end(&self, why: String) {
        self.ended.send_replace(Some(Ended {
            at: Instant::now(),
            why,
        }));
        self.session.connection_ended();
    }

    /// Reads until the end of the connection; says why it ended.
    async fn read_all(
        &self,
        mut connection: Connection<OwnedReadHalf>,
        incoming: &mpsc::Sender<Received>,
    ) -> String {
        let mut out = Vec::new();
        let mut reads = self.reads.subscribe();
        loop {
            loop {
                // Reserved first, so that stopping this task cannot lose a message that the session has recorded.
                let Ok(slot) = incoming.reserve().await else {
                    return "the client was dropped".into();
                };
                let handled = connection.take(|packet| self.session.handle(packet, &mut out));
                match handled.and_then(Option::transpose) {
                    Ok(None) => break,
                    // Before the next packet: what came before an answer is there when the answer is seen.
                    Ok(Some(Some(message))) => slot.send(message),
                    Ok(Some(None)) => {}
                    Err(why) => return self.violation.get_or_init(|| why).clone(),
                }
            }
            if !out.is_empty() {
                // The end of the connection is seen by the next read.
                let _ended = self.write(&out).await;
                out.clear();
            }
            // Its sender lives as long as this.
            drop(reads.wait_for(|reads| *reads).await);
            match connection.read().await {
                Ok(0) => return "the broker closed the connection".into(),
                Ok(count) => self.bytes.fetch_add(count as u64, Ordering::SeqCst),
                Err(error) => return error.to_string(),
            };
        }
    }
}
