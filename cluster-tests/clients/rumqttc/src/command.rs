//! What is asked of this client, as `../../adapters.py` writes it.

use rumqttc::{LastWill, QoS};
use serde::{Deserialize, Deserializer, Serialize, de::Error};

#[derive(Deserialize)]
pub(crate) struct Command {
    pub(crate) session: String,
    #[serde(flatten)]
    pub(crate) action: Action,
}

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub(crate) enum Action {
    Open(Box<Options>),
    Publish(Message),
    Close,
}

#[derive(Deserialize)]
pub(crate) struct Options {
    pub(crate) version: u8,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) ca: Option<String>,
    pub(crate) websocket: bool,
    pub(crate) username: String,
    pub(crate) password: String,
    pub(crate) id: String,
    pub(crate) clean: bool,
    pub(crate) will: Option<Message>,
    pub(crate) filters: Vec<String>,
    #[serde(deserialize_with = "qos")]
    pub(crate) qos: QoS,
    pub(crate) expiry: Option<u32>,
    #[serde(default, rename = "options")]
    pub(crate) subscription: Subscription,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Subscription {
    pub(crate) id: Option<usize>,
    pub(crate) no_local: bool,
    pub(crate) retain_as_published: bool,
    pub(crate) retain_handling: u8,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Properties {
    pub(crate) payload_format: Option<u8>,
    pub(crate) expiry: Option<u32>,
    pub(crate) content_type: Option<String>,
    pub(crate) response_topic: Option<String>,
    pub(crate) correlation: Option<String>,
    pub(crate) user: Vec<(String, String)>,
    pub(crate) subscription_ids: Vec<usize>,
    pub(crate) delay: Option<u32>,
}

#[derive(Deserialize)]
pub(crate) struct Message {
    pub(crate) topic: String,
    #[serde(deserialize_with = "hex")]
    pub(crate) payload: Vec<u8>,
    #[serde(deserialize_with = "qos")]
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    #[serde(default)]
    pub(crate) properties: Properties,
}

impl Message {
    pub(crate) fn to_will(&self) -> LastWill {
        LastWill::new(&self.topic, self.payload.clone(), self.qos, self.retain)
    }
}

fn qos<'de, D: Deserializer<'de>>(deserializer: D) -> Result<QoS, D::Error> {
    rumqttc::qos(u8::deserialize(deserializer)?).map_err(|_| D::Error::custom("no such QoS"))
}

fn hex<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(deserializer)?;
    (0..text.len())
        .step_by(2)
        .map(|at| {
            let digits = text.get(at..at + 2).ok_or("half a byte");
            digits.and_then(|digits| u8::from_str_radix(digits, 16).map_err(|_| "not hex"))
        })
        .collect::<Result<_, _>>()
        .map_err(D::Error::custom)
}
