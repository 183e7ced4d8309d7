//! `test`: logs in with a session of its own, subscribes to the inbound filters and publishes the sample.

use mainstay_core::{
    forwarding::Message,
    protocol::{body::Remaining, codec::Packet},
};
use mainstay_outbound::mqtt::{self, Connection, RESPONSE_TIMEOUT, SkippedPublish};
use tokio::time::timeout;

use super::{
    outbox::{NO_QOS_1, describe_refusal},
    remote::{Remote, Session},
    subscriptions::Subscriptions,
    topics::Topics,
};

/// The test acknowledges no inbound message, and needs none.
const RECEIVE_MAXIMUM: u16 = 1;

pub(super) async fn run(
    remote: &Remote,
    topics: &Topics,
    sample: &Message,
) -> Result<String, String> {
    let login = remote.connect(Session::Test, RECEIVE_MAXIMUM, None).await;
    let (mut connection, dialect) = login.map_err(|failure| failure.error)?;
    let mut response = format!("connected with {}", dialect.name());
    if !topics.inbound.is_empty() {
        let mut subscriptions = Subscriptions::new(&topics.inbound);
        loop {
            subscriptions
                .send(&mut connection)
                .map_err(|error| error.to_string())?;
            expect(&mut connection, |packet| match packet {
                Packet::Suback(suback) => {
                    subscriptions.handle_suback(&suback);
                    Some(Ok(()))
                }
                _ => None,
            })
            .await?;
            if let Some(granted) = subscriptions.take_result() {
                break granted?;
            }
        }
        response.push_str("; the broker granted the subscriptions");
    }
    // A bridge that only fetches needs no permission to publish.
    let settings = &topics.integration.settings;
    if !settings.filters.is_empty() || settings.takes_events {
        if !connection.limits().has_qos_1 {
            return Err(NO_QOS_1.to_owned());
        }
        topics.publish(
            &mut connection,
            (sample, &sample.record()),
            Remaining::Unlimited,
            std::time::Duration::ZERO,
        )?;
        expect(&mut connection, |packet| match packet {
            Packet::Puback(_) => Some(Ok(())),
            Packet::NegativeAck(ack) => Some(Err(describe_refusal(sample, &ack.reason.into()))),
            _ => None,
        })
        .await?;
        response.push_str("; the broker acknowledged the sample");
    }
    connection.disconnect().await;
    Ok(response)
}

/// Reads until `verdict` has one for a packet.
async fn expect(
    connection: &mut Connection,
    mut verdict: impl FnMut(Packet<'_>) -> Option<Result<(), String>>,
) -> Result<(), String> {
    let reading = async {
        loop {
            let error = match connection
                .next_packet()
                .map(|packet| packet.map(&mut verdict))
            {
                Ok(Some(Some(verdict))) => return Ok(verdict),
                Ok(Some(None)) => continue,
                Ok(None) => None,
                Err(error) => Some(error),
            };
            if let Some(error) = error
                && connection.skip_publish().ok_or(error)? != SkippedPublish::Incomplete
            {
                continue;
            }
            connection.read().await?;
        }
    };
    let read = timeout(RESPONSE_TIMEOUT, reading).await;
    read.unwrap_or(Err(mqtt::Error::Timeout))
        .map_err(|error| error.to_string())?
}
