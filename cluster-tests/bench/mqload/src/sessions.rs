//! Persistent sessions in turns: more of them than a process may have open files.
//!
//! Three scenarios of one `--run`, so that a broker can be killed between them: `make` (each session subscribes to a
//! topic of its own and leaves), `give` (publishes to all of them while they are away), `take` (each comes back, must
//! find its session and its messages, all of them, once and in order, and leaves).

use crate::args::{fill, Args};
use crate::codec::{self, Frame, Protocol};
use crate::engine::*;
use crate::hist::Hist;
use crate::procfs;
use crate::scenario::{mark, mb, need, noise, r1, r3, us, wait, Cx};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use serde_json::{json, Map, Value};
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const TOPIC: &str = "s/{run}/{k}";
const DISCONNECT: [u8; 2] = [0xe0, 0];
const PINGREQ: [u8; 2] = [0xc0, 0];
/// Publishers of `give`; session S gets all of its messages from publisher S mod PUBS, so that their order is known.
const PUBS: u64 = 16;

/// Where one client is.
#[derive(Clone, Copy, PartialEq)]
enum At {
    Connack,
    Suback,
    Messages,
    /// A PINGREQ is out: whatever the broker still had to send comes before its answer.
    Ping,
    /// DISCONNECT is out; the broker closes.
    Bye,
}

struct Client {
    sock: TcpStream,
    session: u64,
    at: At,
    rest: Vec<u8>,
    got: u64,
    since: Instant,
}

/// What went wrong, and how often; the first time in words.
#[derive(Default)]
struct Faults {
    counts: BTreeMap<&'static str, u64>,
    first: Option<String>,
}

impl Faults {
    fn add(&mut self, what: &'static str, session: u64) {
        *self.counts.entry(what).or_default() += 1;
        self.first.get_or_insert_with(|| format!("session {session}: {what}"));
    }
}

struct Turns<'a> {
    cx: Cx<'a>,
    /// Messages that each session must find; none: sessions are made.
    messages: Option<u64>,
    sessions: u64,
    patience: Duration,
    clients: Vec<Option<Client>>,
    faults: Faults,
    done: u64,
    received: u64,
    times: Hist,
}

pub fn make(a: &Args) -> Result<Value, String> {
    turns(a, "make", None)
}

pub fn take(a: &Args) -> Result<Value, String> {
    turns(a, "take", Some(a.num("messages", 10)?))
}

fn turns(a: &Args, name: &str, messages: Option<u64>) -> Result<Value, String> {
    let cx = Cx::new(a)?;
    if cx.protocol != Protocol::V3 {
        return Err("make and take speak only MQTT 3.1.1".into());
    }
    let (n, step): (u64, u64) = (a.num("n", 1000)?, a.num("every", 1u64)?.max(1));
    let concurrency: usize = a.num("concurrency", 256)?;
    let limit: f64 = a.num("timeout", 300.0)?;
    let mut poll = Poll::new().map_err(|e| e.to_string())?;
    let mut events = Events::with_capacity(1024);
    let mut all = Turns {
        cx,
        messages,
        sessions: n,
        patience: Duration::from_secs_f64(a.num("patience", 20.0)?),
        clients: (0..concurrency).map(|_| None).collect(),
        faults: Faults::default(),
        done: 0,
        received: 0,
        times: Hist::new(),
    };
    let pids = all.cx.pids.clone();
    let sh = Shared::new(0, 1, 1);
    let (rss0, m0) = (procfs::rss(&pids), mark(&sh, &pids));
    let (mut next, mut open, mut looked) = (0, 0, Instant::now());
    let mut buf = vec![0; 64 * 1024];
    while (next < n || open > 0) && m0.t.elapsed().as_secs_f64() < limit {
        for slot in 0..concurrency {
            if next < n && all.clients[slot].is_none() {
                match all.begin(next, slot, &poll) {
                    Ok(()) => open += 1,
                    Err(_) => all.faults.add("not connected", next),
                }
                next += step;
            }
        }
        if let Err(e) = poll.poll(&mut events, Some(Duration::from_millis(100))) {
            if e.kind() != ErrorKind::Interrupted {
                return Err(e.to_string());
            }
        }
        for event in events.iter() {
            open -= all.hear(event.token().0, &mut buf) as usize;
        }
        if looked.elapsed().as_secs() >= 1 {
            looked = Instant::now();
            open -= all.give_up();
        }
    }
    let m1 = mark(&sh, &pids);
    let dt = (m1.t - m0.t).as_secs_f64();
    let visited = n.div_ceil(step);
    let mut m = all.cx.head(name);
    let mut put = |k: &str, v: Value| {
        m.insert(k.into(), v);
    };
    put("sessions", json!(n));
    put("visited", json!(visited));
    put("done", json!(all.done));
    put("secs", json!(r3(dt)));
    put("per_s", json!(r1(all.done as f64 / dt)));
    put("turn_p50_ms", json!(r3(us(all.times.q(0.5)) / 1e3)));
    put("turn_p99_ms", json!(r3(us(all.times.q(0.99)) / 1e3)));
    if let Some(each) = messages {
        put("received", json!(all.received));
        put("lost", json!((visited * each).saturating_sub(all.received)));
    }
    put("faults", json!(all.faults.counts));
    put("first_fault", json!(all.faults.first));
    if !pids.is_empty() {
        put("broker_us_per_session", json!(r1(m1.cpu.sub(&m0.cpu).total() * 1e6 / all.done.max(1) as f64)));
        put("rss_start_mb", json!(mb(rss0)));
        put("rss_end_mb", json!(mb(procfs::rss(&pids))));
    }
    put("other_cores", json!(noise(&m0, &m1).0));
    Ok(Value::Object(m))
}

impl Turns<'_> {
    fn begin(&mut self, session: u64, slot: usize, poll: &Poll) -> Result<(), String> {
        let spec = self.cx.spec("c", session, session)?;
        let sock = std::net::TcpStream::connect(spec.addr).map_err(|e| e.to_string())?;
        let _ = sock.set_nodelay(true);
        sock.set_nonblocking(true).map_err(|e| e.to_string())?;
        let mut sock = TcpStream::from_std(sock);
        poll.registry().register(&mut sock, Token(slot), Interest::READABLE).map_err(|e| e.to_string())?;
        let (user, pass) = (spec.user.as_deref(), spec.pass.as_deref());
        let hello = codec::connect(Protocol::V3, &spec.id, user, pass, spec.keepalive, false);
        // into an empty buffer of the kernel: what a client here says at once always fits
        sock.write_all(&hello).map_err(|e| e.to_string())?;
        self.clients[slot] =
            Some(Client { sock, session, at: At::Connack, rest: vec![], got: 0, since: Instant::now() });
        Ok(())
    }

    /// Reads what came; whether the client has ended.
    fn hear(&mut self, slot: usize, buf: &mut [u8]) -> bool {
        let Some(mut client) = self.clients[slot].take() else { return false };
        loop {
            match client.sock.read(buf) {
                Ok(0) => {
                    if client.at == At::Bye {
                        self.done += 1;
                        self.times.rec(client.since.elapsed().as_nanos() as u64);
                    } else {
                        self.faults.add("closed by the broker", client.session);
                    }
                    return true;
                }
                Ok(n) => {
                    client.rest.extend_from_slice(&buf[..n]);
                    if let Err(why) = self.packets(&mut client) {
                        self.faults.add(why, client.session);
                        return true;
                    }
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(_) => {
                    self.faults.add("reset by the broker", client.session);
                    return true;
                }
            }
        }
        self.clients[slot] = Some(client);
        false
    }

    fn packets(&mut self, client: &mut Client) -> Result<(), &'static str> {
        let (bytes, mut at, mut out) = (std::mem::take(&mut client.rest), 0, vec![]);
        while let Frame::Ok(head, header, total) = codec::frame(&bytes[at..]) {
            self.packet(client, head, &bytes[at + header..at + total], &mut out)?;
            at += total;
        }
        client.rest.extend_from_slice(&bytes[at..]);
        client.sock.write_all(&out).map_err(|_| "not written")
    }

    fn packet(&mut self, client: &mut Client, head: u8, body: &[u8], out: &mut Vec<u8>) -> Result<(), &'static str> {
        match (head >> 4, client.at) {
            (2, At::Connack) => {
                let [present, 0] = *body else { return Err("refused by CONNACK") };
                if (present == 1) != self.messages.is_some() {
                    return Err("session present is wrong");
                }
                client.at = match self.messages {
                    None => {
                        let filter = fill(self.cx.a.get("filter").unwrap_or(TOPIC), 0, client.session, "c", &self.cx.run);
                        codec::subscribe(Protocol::V3, out, 1, &[filter], 1);
                        At::Suback
                    }
                    Some(_) => At::Messages,
                };
                self.ask_for_the_end(client, out);
            }
            (9, At::Suback) => {
                if body != [0, 1, 1] {
                    return Err("refused by SUBACK");
                }
                out.extend_from_slice(&DISCONNECT);
                client.at = At::Bye;
            }
            (3, At::Messages | At::Ping) => self.message(client, head, body, out)?,
            (13, At::Ping) => {
                out.extend_from_slice(&DISCONNECT);
                client.at = At::Bye;
            }
            _ => return Err("an unexpected packet"),
        }
        Ok(())
    }

    fn message(&mut self, client: &mut Client, head: u8, body: &[u8], out: &mut Vec<u8>) -> Result<(), &'static str> {
        let topic = u16::from_be_bytes([body[0], body[1]]) as usize;
        if head & 6 != 2 || body.len() < 4 + topic + MIN_PAYLOAD {
            return Err("a message of another kind");
        }
        codec::answer(out, codec::PUBACK, u16::from_be_bytes([body[2 + topic], body[3 + topic]]));
        let payload = &body[4 + topic..];
        let number = |at: usize| u32::from_le_bytes([payload[at], payload[at + 1], payload[at + 2], payload[at + 3]]) as u64;
        let (publisher, sequence) = (number(8), number(12));
        if head & 8 != 0 {
            self.faults.add("DUP on a first delivery", client.session);
        }
        // as `give` numbers them: each publisher goes round its sessions
        let round = share(self.sessions, publisher);
        if publisher != client.session % PUBS || sequence % round != client.session / PUBS {
            return Err("a message of another session");
        }
        match (sequence / round).cmp(&client.got) {
            std::cmp::Ordering::Less => return Err("a message again"),
            std::cmp::Ordering::Greater => return Err("a message is missing"),
            std::cmp::Ordering::Equal => {}
        }
        client.got += 1;
        self.received += 1;
        self.ask_for_the_end(client, out);
        Ok(())
    }

    /// After the last message: is there one more?
    fn ask_for_the_end(&self, client: &mut Client, out: &mut Vec<u8>) {
        if client.at == At::Messages && Some(client.got) == self.messages {
            out.extend_from_slice(&PINGREQ);
            client.at = At::Ping;
        }
    }

    /// Ends clients that wait too long; how many.
    fn give_up(&mut self) -> usize {
        let mut ended = 0;
        for slot in self.clients.iter_mut() {
            if let Some(client) = slot.take_if(|client| client.since.elapsed() > self.patience) {
                let what = match client.at {
                    At::Connack => "no CONNACK in time",
                    At::Suback => "no SUBACK in time",
                    At::Messages => "messages are missing",
                    At::Ping => "no PINGRESP in time",
                    At::Bye => "not closed after DISCONNECT",
                };
                self.faults.add(what, client.session);
                ended += 1;
            }
        }
        ended
    }
}

/// How many of the sessions get their messages from this publisher.
fn share(sessions: u64, publisher: u64) -> u64 {
    (sessions + PUBS - 1 - publisher) / PUBS
}

/// Messages for all sessions, round by round.
pub fn give(a: &Args) -> Result<Value, String> {
    let cx = Cx::new(a)?;
    let (n, each): (u64, u64) = (a.num("n", 1000)?, a.num("messages", 10)?);
    let (size, window): (usize, u64) = (a.num("size", 64)?, a.num("window", 64)?);
    let limit: f64 = a.num("timeout", 300.0)?;
    let pubs = PUBS.min(n);
    let sh = Shared::new(pubs as usize, 1, 1);
    let mut e = Engine::new(sh.clone(), 0, cx.tls.clone());
    for i in 0..pubs {
        let mut s = cx.spec("p", i, i)?;
        let mut p = PubState::new(i as u32, String::new(), 1, size, window);
        p.on_delivery = false;
        p.limit = share(n, i) * each;
        let tmpl = a.get("topic").unwrap_or(TOPIC).to_string();
        p.topics = Topics::Seq { tmpl, first: i, stride: pubs, round: share(n, i), run: cx.run.clone() };
        s.publ = Some(Box::new(p));
        e.pending.push_back(s);
    }
    let ok = wait(&mut e, 30.0, |e| e.shared.ready.load(Relaxed) >= pubs as usize || e.dead > 0);
    need(ok && e.dead == 0, &e, "connect")?;
    let (rss0, m0) = (procfs::rss(&cx.pids), mark(&sh, &cx.pids));
    sh.phase.store(MEASURE, Relaxed);
    wait(&mut e, limit, |e| e.all_sent() || e.dead > 0);
    let m1 = mark(&sh, &cx.pids);
    let dt = (m1.t - m0.t).as_secs_f64();
    let mut m: Map<String, Value> = cx.head("give");
    let mut put = |k: &str, v: Value| {
        m.insert(k.into(), v);
    };
    put("sessions", json!(n));
    put("messages", json!(n * each));
    put("acked", json!(e.puback));
    put("secs", json!(r3(dt)));
    put("per_s", json!(r1(e.puback as f64 / dt)));
    put("window_resets", json!(sh.sum(|s| &s.resets)));
    if !cx.pids.is_empty() {
        put("broker_us_per_msg", json!(r3(m1.cpu.sub(&m0.cpu).total() * 1e6 / e.puback.max(1) as f64)));
        put("rss_start_mb", json!(mb(rss0)));
        put("rss_end_mb", json!(mb(procfs::rss(&cx.pids))));
    }
    put("other_cores", json!(noise(&m0, &m1).0));
    if let Some(w) = &e.last_error {
        put("last_error", json!(w));
    }
    e.close_all();
    Ok(Value::Object(m))
}
