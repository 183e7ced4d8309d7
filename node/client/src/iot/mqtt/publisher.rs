//! Publishes over as many connections as it takes, since a node may restart at any moment.
//!
//! A message at QoS 1 that was not acknowledged is sent again, so it arrives at least once. One at QoS 0 is never sent twice:
//! if it may be lost, that is an error.

use std::time::{Duration, Instant};

use mainstay_core::protocol::codec::QoS;
use tokio::time::sleep;

use super::{
    Login, MqttError,
    client::{Client, MessageOptions},
    connect::{connect, wait_before},
};
use crate::{api::Settings, iot::Error};

/// A broker that closes so many connections in a row at the same message does not take it.
const REFUSED_AFTER: u32 = 3;
/// A connection that ended sooner counts as a try that failed.
const SHORT_LIVED: Duration = Duration::from_secs(1);

/// Who publishes to one topic.
pub(super) struct Publisher<'a> {
    login: &'a Login,
    options: MessageOptions<'a>,
    settings: &'a Settings,
    client: Client,
    /// Messages that the broker took over earlier connections.
    before: u64,
    connected: Instant,
    /// Connections made again after short ones in a row, and when the first of these ended.
    repeated: u32,
    began: Instant,
}

impl<'a> Publisher<'a> {
    pub(super) async fn connect(
        login: &'a Login,
        options: MessageOptions<'a>,
        settings: &'a Settings,
    ) -> Result<Self, Error> {
        Ok(Self {
            login,
            options,
            settings,
            client: connect(login, settings).await?,
            before: 0,
            connected: Instant::now(),
            repeated: 0,
            began: Instant::now(),
        })
    }

    /// Sends a message. At QoS 1 it returns when the broker has acknowledged it; at QoS 0 [`Self::confirm`] tells.
    pub(super) async fn publish(&mut self, qos: QoS, payload: &[u8]) -> Result<(), MqttError> {
        let (topic, options) = (self.login.topic(), self.options);
        for _ in 1..REFUSED_AFTER {
            match self.client.publish(topic, qos, options, payload).await {
                Err(error) if qos != QoS::AtMostOnce => self.connect_again(error).await?,
                result => return result,
            }
        }
        self.client.publish(topic, qos, options, payload).await
    }

    /// Keeps the connection open while there is nothing to send.
    pub(super) async fn stay(&mut self) -> Result<(), MqttError> {
        let stayed = self.client.stay().await;
        self.resume(stayed).await
    }

    /// Waits until [`Self::stay`] has something to do. Nothing is lost if it is given up. What it returns is for
    /// [`Self::resume`].
    pub(super) async fn wait(&mut self) -> Result<(), MqttError> {
        self.client.wait().await
    }

    /// Connects anew after an error, if the broker has taken all that was sent.
    pub(super) async fn resume(&mut self, waited: Result<(), MqttError>) -> Result<(), MqttError> {
        let Err(error) = waited else {
            return Ok(());
        };
        if self.client.has_unconfirmed().await {
            return Err(error);
        }
        self.connect_again(error).await
    }

    /// Waits until the broker has taken all that was published.
    pub(super) async fn confirm(&mut self) -> Result<(), MqttError> {
        self.client.confirm().await
    }

    /// How many messages the broker has taken, after an error.
    pub(super) async fn confirmed(&mut self) -> u64 {
        self.before + self.client.confirmed().await
    }

    pub(super) async fn disconnect(self) {
        self.client.disconnect().await;
    }

    /// Connects anew if `error` has ended the connection, and if it may be tried again: the more short connections there
    /// were in a row, the later.
    async fn connect_again(&mut self, error: MqttError) -> Result<(), MqttError> {
        let is_short = self.connected.elapsed() < SHORT_LIVED;
        if !is_short || self.repeated == 0 {
            (self.repeated, self.began) = (0, Instant::now());
        }
        let may_repeat = self.settings.retries.allow(self.repeated, self.began);
        if !error.ends_connection() || !may_repeat {
            return Err(error);
        }
        self.before = self.confirmed().await;
        if is_short {
            sleep(wait_before(self.repeated)).await;
            self.repeated += 1;
        }
        self.client = match connect(self.login, self.settings).await {
            Ok(client) => client,
            Err(Error::Mqtt(newer)) => return Err(newer),
            Err(_) => return Err(error),
        };
        self.connected = Instant::now();
        Ok(())
    }
}
