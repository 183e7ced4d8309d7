//! The routes of a registry or broker, and the broker that the first `user add` creates.

use std::collections::BTreeMap;

use mainstay_proto::{
    mainstay::v1::{Route, SetRouteRequest},
    yandex::cloud::iot::broker::v1::{Broker, CreateBrokerRequest},
};
use tonic::Code;

use super::Error;
use crate::{
    api::{self, ACCESS},
    iot::{
        Kind, Reference, ResourceArgument, Session, Space, SpaceFlags,
        space::{is_default, is_not_found},
    },
    output::note,
};

/// The broker that the first `user add` creates.
pub(crate) const DEFAULT_BROKER: &str = "default";

impl SpaceFlags {
    /// As [`Self::resolve`], but without any route it sets the default route, to the broker `default`, which it creates.
    pub(super) async fn resolve_or_create(&self, session: &Session<'_>) -> Result<Space, Error> {
        // A broker without a route was not made for users, so none is added to it unasked.
        let is_first = !self.is_given() && session.api().routes().await?.is_empty();
        let selected = match is_first {
            true => None,
            false => self.named_or_default(session).await?,
        };
        let (space, is_new) = match selected {
            Some(space) => (space, false),
            None => {
                let (broker, is_new) =
                    find_or_create_broker(session, DEFAULT_BROKER, BTreeMap::new()).await?;
                let space = Space {
                    id: broker.id,
                    name: broker.name,
                    folder: broker.folder_id,
                    kind: Kind::Broker,
                };
                (space, is_new)
            }
        };
        session.check_single_broker().await?;
        if is_new && !session.omits_ids() {
            note(&format!("created {space} with the ID {}", space.id));
        }
        if !is_first {
            return Ok(space);
        }
        let request = SetRouteRequest {
            space_id: space.id.clone(),
            ..Default::default()
        };
        match session
            .api()
            .change::<()>(ACCESS, "SetRoute", &request)
            .await
        {
            Ok(()) if session.omits_ids() => {}
            Ok(()) => note(&format!("set the default route to {space}")),
            Err(error) if error.code() == Some(Code::PermissionDenied) => note(&format!(
                "note: only an admin of all folders can set the default route; add {} to other commands",
                space.flag()
            )),
            Err(error) => return Err(error.into()),
        }
        Ok(space)
    }
}

impl Space {
    pub(super) async fn routes(&self, session: &Session<'_>) -> Result<Vec<Route>, Error> {
        let mut routes = session.api().routes().await?;
        routes.retain(|route| route.space_id == self.id);
        Ok(routes)
    }

    /// What clients must put before a user name: nothing if a route leads here. A note says where it is needed.
    pub(super) fn login_prefix(&self, routes: &[Route], name: &str) -> String {
        if !routes.is_empty() {
            if !routes.iter().any(is_default) {
                note(&format!(
                    "note: {self} does not have the default route; on listeners and server names without a route to it, the \
                     MQTT user name is {}/{name}",
                    self.id
                ));
            }
            return String::new();
        }
        note(&format!(
            "note: no route leads to {self}, so the MQTT user name is {}/{name}. To drop the prefix: mainstay route set \
             --default {}",
            self.id,
            self.flag()
        ));
        format!("{}/", self.id)
    }

    /// Adds the `list` command of `noun` to an error about a name that does not exist.
    pub(super) fn with_list_hint(&self, error: api::Error, noun: &str) -> Error {
        if error.code() != Some(Code::NotFound) {
            return error.into();
        }
        // The server knows it only by its ID.
        let reason = error
            .to_string()
            .replace(&format!("{} {}", self.kind.word(), self.id), &self.label());
        Error::refused(
            reason,
            format!("see `mainstay {noun} list {}`", self.flag()),
        )
    }
}

/// The broker with this ID, or with this name in the folder.
pub(crate) async fn find_broker(
    session: &Session<'_>,
    name: &str,
) -> Result<Option<Broker>, Error> {
    let reference = Reference::new(Kind::Broker, ResourceArgument::Either(name.to_owned()));
    match Box::pin(reference.fetch(session)).await {
        Err(error) if is_not_found(&error) => Ok(None),
        found => Ok(Some(api::typed(&found?)?)),
    }
}

/// Also returns whether the broker is new. Names are unique in a folder, so concurrent callers get the same broker.
pub(crate) async fn find_or_create_broker(
    session: &Session<'_>,
    name: &str,
    labels: BTreeMap<String, String>,
) -> Result<(Broker, bool), Error> {
    if let Some(broker) = find_broker(session, name).await? {
        return Ok((broker, false));
    }
    let request = CreateBrokerRequest {
        folder_id: session.settings().folder()?.to_owned(),
        name: name.to_owned(),
        labels,
        ..Default::default()
    };
    let service = Kind::Broker.service();
    match session.api().change(service, "Create", &request).await {
        Ok(broker) => Ok((broker, true)),
        Err(error) if error.code() == Some(Code::AlreadyExists) => {
            Ok((find_broker(session, name).await?.ok_or(error)?, false))
        }
        Err(error) => Err(error.into()),
    }
}
