//! The broker that an import writes to: that of `--broker`, or the one that `user add` would use.

use mainstay_proto::yandex::cloud::iot::broker::v1::Broker;

use super::Error;
use crate::{
    access::{self, DEFAULT_BROKER},
    iot::{Session, SpaceFlags},
};

#[derive(Debug)]
pub(super) struct Target {
    /// Or its ID.
    pub(super) name: String,
    /// `None` if it does not exist yet.
    pub(super) broker: Option<Broker>,
}

impl Target {
    pub(super) async fn find(session: &Session<'_>, flag: Option<&str>) -> Result<Self, Error> {
        let name = match flag {
            Some(name) => Some(name.to_owned()),
            None => match SpaceFlags::default().named_or_default(session).await? {
                Some(space) if !space.is_broker() => {
                    return Err(Error::Argument(
                        "the routes lead to a registry, but Mosquitto's topics need a broker; name one with --broker",
                    ));
                }
                space => space.map(|space| space.id),
            },
        };
        let name = name.unwrap_or_else(|| DEFAULT_BROKER.to_owned());
        Ok(Self {
            broker: access::find_broker(session, &name).await?,
            name,
        })
    }

    pub(super) fn id(&self) -> Option<&str> {
        self.broker.as_ref().map(|broker| broker.id.as_str())
    }
}
