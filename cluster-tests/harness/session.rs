//! The client's half of an MQTT session (section 4.1): packet IDs, open requests and QoS 2 state.
//!
//! It does no I/O. A session that is passed to [`Connecting::resume`](super::Connecting::resume) outlives its connections, and
//! must have only one at a time.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use mainstay_core::protocol::codec::{
    Packet, PacketId, PublishHead, QoS, SubackCode, encode_puback, encode_pubcomp, encode_publish,
    encode_pubrec, encode_pubrel,
};
use tokio::sync::oneshot;

use super::Received;

/// The flag in the first byte of a PUBLISH.
const DUP: u8 = 0x08;

/// Clones share the state.
#[derive(Clone, Debug, Default)]
pub(super) struct Session(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    last_id: Option<PacketId>,
    /// Requests that wait for their PUBACK, PUBREC, SUBACK or UNSUBACK.
    requests: HashMap<PacketId, oneshot::Sender<Answer>>,
    /// Messages sent at QoS 2, oldest first: the PUBLISH until its PUBREC, then nothing until its PUBCOMP.
    outgoing: Vec<(PacketId, Option<Vec<u8>>)>,
    /// Messages received at QoS 2 that the broker has not released.
    incoming: HashSet<PacketId>,
    duplicates: usize,
}

#[derive(Debug)]
pub(super) enum Answer {
    Acknowledged(Instant),
    Granted(Vec<SubackCode>, Instant),
}

impl Session {
    /// Allocates a packet ID for a request.
    pub(super) fn request(&self) -> (PacketId, oneshot::Receiver<Answer>) {
        self.state().request()
    }

    /// Encodes a PUBLISH at QoS 1 or 2. At QoS 2, later connections resend it until it is acknowledged.
    pub(super) fn publish(
        &self,
        topic: &str,
        payload: &[u8],
        qos: QoS,
        retain: bool,
    ) -> (Vec<u8>, oneshot::Receiver<Answer>) {
        let mut state = self.state();
        let (id, answer) = state.request();
        let head = PublishHead {
            properties: None,
            dup: false,
            qos,
            retain,
            topic: &[topic],
            packet_id: Some(id),
        };
        let mut packet = Vec::new();
        encode_publish(&mut packet, &head, payload).expect("it fits a packet");
        if qos == QoS::ExactlyOnce {
            state.outgoing.push((id, Some(packet.clone())));
        }
        (packet, answer)
    }

    /// Fails the requests that are never resent: all but messages at QoS 2.
    pub(super) fn connection_ended(&self) {
        let State {
            requests, outgoing, ..
        } = &mut *self.state();
        requests.retain(|id, _| outgoing.iter().any(|(stored, _)| stored == id));
    }

    /// The packets that a new connection starts with [MQTT-4.4.0-1].
    pub(super) fn resend(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (id, publish) in &self.state().outgoing {
            let Some(publish) = publish else {
                encode_pubrel(&mut out, *id);
                continue;
            };
            out.push(publish[0] | DUP);
            out.extend_from_slice(&publish[1..]);
        }
        out
    }

    /// Handles a packet of the broker, and appends the reply to `out`. Returns the message to deliver, if any.
    /// Fails if the packet violates the protocol.
    pub(super) fn handle(
        &self,
        packet: Packet<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<Received>, String> {
        let at = Instant::now();
        let mut state = self.state();
        match packet {
            Packet::Publish(publish) => {
                match publish.packet_id {
                    Some(id) if publish.qos == QoS::ExactlyOnce => {
                        encode_pubrec(out, id);
                        if !state.incoming.insert(id) {
                            state.duplicates += 1;
                            return Ok(None);
                        }
                    }
                    Some(id) => encode_puback(out, id),
                    None => {}
                }
                return Ok(Some(Received {
                    topic: publish.topic.to_owned(),
                    payload: publish.payload.to_owned(),
                    qos: publish.qos,
                    retain: publish.retain,
                    dup: publish.dup,
                    at,
                }));
            }
            Packet::Pubrel(id) => {
                state.incoming.remove(&id);
                encode_pubcomp(out, id);
            }
            Packet::Pubrec(id) => {
                let index = state.outgoing_at(id).ok_or_else(|| unexpected(&packet))?;
                if state.outgoing[index].1.take().is_some() {
                    state.answer(id, Answer::Acknowledged(at))?;
                }
                encode_pubrel(out, id);
            }
            Packet::Pubcomp(id) => {
                let index = state.outgoing_at(id).ok_or_else(|| unexpected(&packet))?;
                if state.outgoing.remove(index).1.is_some() {
                    return Err(unexpected(&packet));
                }
            }
            Packet::Puback(id) | Packet::Unsuback(id) => {
                state.answer(id, Answer::Acknowledged(at))?;
            }
            Packet::Suback(suback) => {
                let granted = Answer::Granted(suback.codes().collect(), at);
                state.answer(suback.packet_id, granted)?;
            }
            Packet::Pingresp => {}
            other => return Err(unexpected(&other)),
        }
        Ok(None)
    }

    /// Messages sent at QoS 2 whose PUBCOMP has not arrived.
    pub(super) fn incomplete(&self) -> usize {
        self.state().outgoing.len()
    }

    /// Messages received again at QoS 2 before their release, and therefore not delivered again.
    pub(super) fn duplicates(&self) -> usize {
        self.state().duplicates
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn request(&mut self) -> (PacketId, oneshot::Receiver<Answer>) {
        let mut id = self.last_id.map_or(PacketId::MIN, PacketId::next);
        while self.requests.contains_key(&id) || self.outgoing_at(id).is_some() {
            id = id.next();
        }
        self.last_id = Some(id);
        let (sender, receiver) = oneshot::channel();
        self.requests.insert(id, sender);
        (id, receiver)
    }

    fn outgoing_at(&self, id: PacketId) -> Option<usize> {
        self.outgoing.iter().position(|(stored, _)| *stored == id)
    }

    fn answer(&mut self, id: PacketId, answer: Answer) -> Result<(), String> {
        let Some(request) = self.requests.remove(&id) else {
            return Err(format!(
                "an answer to {id}, which was not asked: {answer:?}"
            ));
        };
        let _not_awaited = request.send(answer);
        Ok(())
    }
}

fn unexpected(packet: &Packet<'_>) -> String {
    format!("a broker must not send {packet:?}")
}

#[cfg(test)]
mod tests {
    use mainstay_core::protocol::codec::decode;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    /// Returns whether a message is delivered, and the reply.
    fn handle(session: &Session, packet: &[u8]) -> Result<(bool, Vec<u8>), String> {
        let mut reply = Vec::new();
        let message = session.handle(decode(packet[0], &packet[2..]).unwrap(), &mut reply)?;
        Ok((message.is_some(), reply))
    }

    #[test]
    fn a_new_connection_resumes_qos_2_and_gives_up_qos_1() {
        let session = Session::default();
        let [mut released, mut unanswered, mut at_qos_1] =
            [QoS::ExactlyOnce, QoS::ExactlyOnce, QoS::AtLeastOnce]
                .map(|qos| session.publish("t", b"", qos, false).1);
        let pubrel = vec![0x62, 2, 0, 1];
        let handled = handle(&session, &[0x50, 2, 0, 1]);
        assert_eq!(handled, Ok((false, pubrel.clone())));
        assert!(released.try_recv().is_ok());

        session.connection_ended();
        assert_eq!(at_qos_1.try_recv().unwrap_err(), TryRecvError::Closed);
        let duplicate = vec![0x3c, 5, 0, 1, b't', 0, 2];
        assert_eq!(session.resend(), [pubrel, duplicate].concat());
        for packet in [[0x70, 2, 0, 1], [0x50, 2, 0, 2], [0x70, 2, 0, 2]] {
            assert!(session.incomplete() > 0);
            handle(&session, &packet).unwrap();
        }
        assert!(unanswered.try_recv().is_ok());
        assert_eq!(session.incomplete(), 0);
    }

    #[test]
    fn a_message_at_qos_2_is_delivered_once_until_its_id_is_released() {
        let session = Session::default();
        let (publish, pubrec) = ([0x34, 5, 0, 1, b't', 0, 7], vec![0x50, 2, 0, 7]);
        assert_eq!(handle(&session, &publish), Ok((true, pubrec.clone())));
        session.connection_ended();
        assert_eq!(handle(&session, &publish), Ok((false, pubrec.clone())));
        assert_eq!(session.duplicates(), 1);
        let handled = handle(&session, &[0x62, 2, 0, 7]);
        assert_eq!(handled, Ok((false, vec![0x70, 2, 0, 7])));
        assert_eq!(handle(&session, &publish), Ok((true, pubrec)));
    }

    #[test]
    fn an_acknowledgement_without_a_request_is_a_violation() {
        for first_byte in [0x40, 0x50, 0x70, 0xb0] {
            assert!(handle(&Session::default(), &[first_byte, 2, 0, 1]).is_err());
        }
    }
}
