//! Gathers the `$SYS/broker/…` statistics of the brokers that have a subscriber for them on this node.

use std::{convert::Infallible, sync::Arc, time::Duration};

use mainstay_core::{
    ids::SpaceId,
    protocol::{body::Body, codec::QoS, topic::TopicName},
    state::{
        replica::Replica,
        retained::{RetainedMessage, SpaceRetained},
    },
};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{Shards, mailbox::Item};
use crate::{
    cluster::monitoring::{BrokerTotals, Observer},
    runtime::tasks::clock,
};

/// Mosquitto's default `sys_interval`.
const INTERVAL: Duration = Duration::from_secs(10);
/// Limits how often clients that subscribe again and again make this node query the others.
const PAUSE: Duration = Duration::from_millis(100);

impl Shards {
    /// Serves the requests of the shards for as long as the node runs.
    ///
    /// # Errors
    /// Never.
    pub async fn publish_statistics(
        self,
        observer: Observer,
        state: impl Fn() -> Arc<Replica> + Send,
    ) -> Result<(), Infallible> {
        let (started, requests) = (clock::now(), self.statistics_requests());
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_periodic = tokio::select! {
                _ = ticks.tick() => true,
                () = requests.added.notified() => false,
            };
            let brokers = match is_periodic {
                true => std::mem::take(&mut requests.wanted().periodic),
                false => std::mem::take(&mut requests.wanted().urgent),
            };
            if brokers.is_empty() {
                continue;
            }
            let totals = observer.broker_totals(brokers.into_iter().collect()).await;
            let (state, uptime) = (state(), clock::now().since(started));
            for (broker, totals) in totals {
                let values = statistics(&state, broker, &totals, uptime);
                for mailbox in self.mailboxes() {
                    mailbox.push(Item::Statistics(Box::new((
                        broker,
                        values.clone(),
                        is_periodic,
                    ))));
                }
            }
            sleep(PAUSE).await;
        }
    }
}

fn statistics(
    state: &Replica,
    broker: SpaceId,
    totals: &BrokerTotals,
    uptime: Duration,
) -> SpaceRetained {
    let sessions = u64::from(state.persistent_sessions().usage(&broker).sessions);
    let disconnected = sessions.saturating_sub(totals.persistent_connections);
    let numbers = [
        ("clients/connected", totals.connections),
        ("clients/disconnected", disconnected),
        ("clients/total", totals.connections + disconnected),
        ("subscriptions/count", totals.subscriptions),
        (
            "retained messages/count",
            state.retained(broker).len() as u64,
        ),
        ("messages/received", totals.received_messages),
        ("messages/sent", totals.sent_messages),
        ("publish/messages/received", totals.received_messages),
        ("publish/messages/sent", totals.sent_messages),
        ("bytes/received", totals.received_bytes),
        ("bytes/sent", totals.sent_bytes),
    ];
    let texts = [
        (
            "version",
            concat!("mainstay version ", env!("CARGO_PKG_VERSION")).to_owned(),
        ),
        ("uptime", format!("{} seconds", uptime.as_secs())),
    ];
    let mut values = SpaceRetained::default();
    for (name, text) in numbers
        .map(|(name, number)| (name, number.to_string()))
        .into_iter()
        .chain(texts)
    {
        let topic = TopicName::new(&format!("$SYS/broker/{name}"))
            .expect("the names above have no wildcard");
        let body = Body {
            payload: text.into(),
            metadata: None,
        };
        values.set(
            &topic,
            RetainedMessage {
                body,
                qos: QoS::AtMostOnce,
            },
        );
    }
    values
}
