//! An inbound bridge: the remote broker, and the task that publishes its messages on the node that owns the integration.
//!
//! The remote keeps a message until it is published. The task retries as the node's does (`integrations/inbound.rs`).

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use mainstay_core::{
    ids::{Actor, ClientId, Principal, SessionKey},
    protocol::codec::QoS,
    shard::{ApiPublishError, Bridged, InboundAction, Submission},
    state::{catalog::Credential, integrations::Integration, spools::SpoolId},
};

use crate::{
    agenda::Ev,
    client::{Client, Terms, payload},
    conn::{Conn, ConnNo, PubNo},
    invariant::Promise,
    node::NodeNo,
    params::SHARDS,
    shard::Item,
    simulation::Simulation,
    tenants::TOPICS,
    trace::note,
};

const RETRY_PAUSE: u64 = 100;
/// Messages that the remote keeps at most.
const REMOTE_QUEUE: usize = 8;

#[derive(Debug)]
pub(crate) struct Bridge {
    spool: SpoolId,
    /// Stands for the bridge as the publisher of its messages. It is never open.
    conn: ConnNo,
    remote: VecDeque<PubNo>,
    attempt: Option<Attempt>,
    attempts: u64,
}

/// To publish the first message of the remote.
#[derive(Debug)]
struct Attempt {
    node: NodeNo,
    life: u64,
    submission: Submission,
}

impl Simulation {
    /// Makes an integration the bridge of the run, and returns the connection that stands for it.
    pub(crate) fn add_bridge(&mut self, integration: &Integration) -> ConnNo {
        let conn = self.add_publisher(integration);
        self.bridge = Some(Bridge {
            spool: integration.spool,
            conn,
            remote: VecDeque::new(),
            attempt: None,
            // The bridge that this one replaces may still get an answer, which is known only by its number.
            attempts: self.bridge.as_ref().map_or(0, |former| former.attempts),
        });
        self.agenda.put(self.now, Ev::Bridge);
        conn
    }

    /// A connection that stands for an integration as a publisher.
    pub(crate) fn add_publisher(&mut self, integration: &Integration) -> ConnNo {
        let key = SessionKey {
            principal: Principal {
                space: integration.space,
                actor: Actor::Broker,
            },
            client_id: ClientId(Arc::from("")),
        };
        let mut client = Client::new(key, Credential::Anonymous, Vec::new(), Vec::new());
        client.is_away = true;
        let mut conn = Conn::new(self.clients.len(), 0, 0, 0, Terms::default(), 0);
        (conn.closed_by_client, conn.closed_by_node) = (Some(0), Some(0));
        self.clients.push(client);
        self.conns.push(conn);
        self.conns.len() - 1
    }

    pub(crate) fn bridge_turn(&mut self) {
        self.agenda.put(self.now + RETRY_PAUSE, Ev::Bridge);
        let Some(mut bridge) = self.bridge.take() else {
            return;
        };
        if !self.is_healing && bridge.remote.len() < REMOTE_QUEUE && self.rng.chance(1, 2) {
            let (topic, retain) = (*self.rng.pick(&TOPICS), self.rng.chance(1, 6));
            let no = self.new_pub(bridge.conn, topic, QoS::AtLeastOnce, retain, false);
            note!(self, "the remote gets p{no} {topic} retain {retain}");
            bridge.remote.push_back(no);
        }
        let is_abandoned = |attempt: &mut Attempt| {
            let node = &self.nodes[attempt.node];
            !node.is_alive || node.life != attempt.life
        };
        if bridge.attempt.take_if(is_abandoned).is_some() {
            self.note_unknown_outcome(bridge.remote[0]);
        }
        if bridge.attempt.is_none() {
            self.submit_inbound(&mut bridge);
        }
        self.bridge = Some(bridge);
    }

    fn submit_inbound(&mut self, bridge: &mut Bridge) {
        let owns = |n: &NodeNo| {
            let mut spools = self.nodes[*n].forwarders.partitions().map(|id| id.spool);
            spools.any(|spool| spool == bridge.spool) && self.is_running(*n) && self.is_open(*n)
        };
        let (Some(n), Some(&no)) = ((0..self.nodes.len()).find(owns), bridge.remote.front()) else {
            return;
        };
        let submission = self.submission_of(no, Some(bridge.spool));
        bridge.attempts += 1;
        bridge.attempt = Some(Attempt {
            node: n,
            life: self.nodes[n].life,
            submission: submission.clone(),
        });
        note!(self, "the bridge submits p{no} on n{n}");
        let shard = self.rng.place(usize::from(SHARDS));
        self.give(
            n,
            shard,
            Item::Submission(bridge.attempts, Box::new(submission)),
        );
    }

    /// `spool`: that of the integration that publishes it.
    pub(crate) fn submission_of(&self, no: PubNo, spool: Option<SpoolId>) -> Submission {
        let message = &self.pubs[no];
        Submission {
            principal: self.clients[self.conns[message.conn].client].key.principal,
            topic: message.topic.to_string(),
            payload: payload(no, 0).into(),
            confirmed: true,
            quota: None,
            bridged: Some(Box::new(Bridged {
                spool,
                retain: message.stores,
                properties: Bytes::new(),
                expiry: None,
                is_spooled: false,
                is_exactly_once: false,
                original: None,
            })),
        }
    }

    pub(crate) fn bridge_answered(&mut self, number: u64, result: Result<(), ApiPublishError>) {
        let Some(bridge) = self.bridge.as_mut().filter(|one| one.attempts == number) else {
            return;
        };
        let Some(mut attempt) = bridge.attempt.take() else {
            return;
        };
        let no = bridge.remote[0];
        if result.is_ok() {
            bridge.remote.pop_front();
        }
        note!(self, "the bridge gets {result:?} for p{no}");
        let Err(error) = result else {
            self.counts.add("inbound message published");
            return self.note_acknowledged(no);
        };
        let catalog = self.nodes[attempt.node].replica.catalog();
        // Every message is valid, and retained messages have no limit.
        match attempt.submission.handle_refusal(error, catalog) {
            InboundAction::Wait(_) if error == ApiPublishError::Unavailable => {
                self.note_unknown_outcome(no)
            }
            InboundAction::Wait(_) => self.counts.add("inbound message refused"),
            action => self.violate(
                Promise::Accounting,
                &format!("{action:?} of p{no}: {error}"),
            ),
        }
    }

    /// A message that the remote still has.
    pub(crate) fn waiting_inbound(&self) -> Option<PubNo> {
        self.bridge.as_ref()?.remote.front().copied()
    }
}
