//! The registry or broker that a command applies to: the one in its flags, or the one that the routes select.

use std::{collections::BTreeMap, fmt};

use mainstay_proto::{
    mainstay::v1::{Route, SetRouteRequest},
    yandex::cloud::iot::broker::v1::{Broker, CreateBrokerRequest},
};
use prost_reflect::DynamicMessage;
use tonic::Code;

use super::{Error, note};
use crate::{
    api::{self, ACCESS},
    iot::{self, Kind, Reference, ResourceArgument, Session, text_of},
};

/// The broker that the first `user add` creates.
const DEFAULT_BROKER: &str = "default";

#[derive(Clone, Debug, clap::Args)]
pub struct SpaceFlags {
    /// Broker to use (default: the target of the default route, or of all routes).
    #[arg(long, value_name = "NAME|ID")]
    broker: Option<String>,
    /// Registry to use instead of a broker.
    #[arg(long, value_name = "NAME|ID", conflicts_with = "broker")]
    registry: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Space {
    pub(super) id: String,
    name: String,
    folder: String,
    kind: Kind,
}

impl SpaceFlags {
    /// The space that a flag names.
    pub(super) async fn named(&self, session: &Session<'_>) -> Result<Option<Space>, Error> {
        let (kind, given) = match (&self.broker, &self.registry) {
            (Some(broker), _) => (Kind::Broker, broker),
            (None, Some(registry)) => (Kind::Registry, registry),
            (None, None) => return Ok(None),
        };
        // An unset shell variable must not select a broker that has no name.
        if given.is_empty() {
            let flag = kind.word();
            return Err(Error::Usage(format!(
                "--{flag} is empty; expected a name or an ID"
            )));
        }
        let reference = Reference::new(kind, ResourceArgument::Either(given.clone()));
        match Box::pin(reference.fetch(session)).await {
            Err(error @ iot::Error::NoSuchName { .. }) => Err(Error::refused(
                error,
                format!("create it with `mainstay iot {} create NAME`", kind.word()),
            )),
            found => Ok(Some(Space::of(kind, &found?))),
        }
    }

    pub(super) async fn resolve(&self, session: &Session<'_>) -> Result<Space, Error> {
        self.named_or_default(session).await?.ok_or_else(|| {
            Error::Usage(
                "no route was found: select a broker or registry with --broker or --registry, or create the \
                 broker `default` and its route with the first `mainstay user add NAME`"
                    .into(),
            )
        })
    }

    /// As [`Self::resolve`], but creates the broker `default` and the default route if there is no route.
    pub(super) async fn resolve_or_create(&self, session: &Session<'_>) -> Result<Space, Error> {
        if let Some(space) = self.named_or_default(session).await? {
            return Ok(space);
        }
        let (broker, is_new) =
            find_or_create_broker(session, DEFAULT_BROKER, BTreeMap::new()).await?;
        let space = Space {
            id: broker.id,
            name: broker.name,
            folder: broker.folder_id,
            kind: Kind::Broker,
        };
        if is_new {
            note(&format!("created {space} with the ID {}", space.id));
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
            Ok(()) => note(&format!("set the default route to {space}")),
            Err(error) if error.code() == Some(Code::PermissionDenied) => note(&format!(
                "note: only an admin of all folders can set the default route; add {} to other commands",
                space.flag()
            )),
            Err(error) => return Err(error.into()),
        }
        Ok(space)
    }

    async fn named_or_default(&self, session: &Session<'_>) -> Result<Option<Space>, Error> {
        if let Some(space) = self.named(session).await? {
            return Ok(Some(space));
        }
        let routes = session.api().routes().await?;
        let route = match (
            routes.iter().find(|route| is_default(route)),
            routes.first(),
        ) {
            (Some(default), _) => default,
            (None, None) => return Ok(None),
            (None, Some(first)) if routes.iter().all(|route| route.space_id == first.space_id) => {
                first
            }
            (None, Some(_)) => {
                return Err(Error::Usage(
                    "the routes lead to several brokers or registries, and none is the default: select one with --broker \
                     or --registry; see `mainstay route list`"
                        .into(),
                ));
            }
        };
        let space = Space::with_id(session, &route.space_id).await?;
        match session.settings().folder_if_any() {
            // Routes belong to the cluster, so they may lead to another tenant.
            Some(folder) if folder != space.folder => Err(Error::Usage(format!(
                "the route leads to {space} in the folder {}, not in {folder}: select a broker or registry with --broker \
                 or --registry",
                space.folder
            ))),
            _ => Ok(Some(space)),
        }
    }
}

impl Space {
    fn of(kind: Kind, resource: &DynamicMessage) -> Self {
        Self {
            id: text_of(resource, "id"),
            name: text_of(resource, "name"),
            folder: text_of(resource, "folder_id"),
            kind,
        }
    }

    pub(crate) async fn with_id(session: &Session<'_>, id: &str) -> Result<Self, Error> {
        let fetch = async |kind| {
            let reference = Reference::new(kind, ResourceArgument::Id(id.to_owned()));
            let found = Box::pin(reference.fetch(session)).await;
            found.map(|resource| Self::of(kind, &resource))
        };
        match fetch(Kind::Broker).await {
            Err(error) if is_not_found(&error) => Ok(fetch(Kind::Registry).await?),
            found => Ok(found?),
        }
    }

    pub(crate) fn is_broker(&self) -> bool {
        matches!(self.kind, Kind::Broker)
    }

    /// Such as `broker home`.
    pub(super) fn label(&self) -> String {
        let name = if self.name.is_empty() {
            &self.id
        } else {
            &self.name
        };
        format!("{} {name}", self.kind.word())
    }

    /// Such as `--broker home`.
    pub(crate) fn flag(&self) -> String {
        format!("--{}", self.label())
    }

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
        Error::refused(error, format!("see `mainstay {noun} list {}`", self.flag()))
    }
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {}", self.label())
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

fn is_default(route: &Route) -> bool {
    route.server_name.is_empty() && route.listener.is_empty()
}

fn is_not_found(error: &iot::Error) -> bool {
    match error {
        iot::Error::NoSuchName { .. } => true,
        iot::Error::Remote(error) => error.code() == Some(Code::NotFound),
        _ => false,
    }
}
