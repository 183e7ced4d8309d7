//! The registry or broker that a command applies to: the one in its flags, or the one that the routes select.

use std::fmt;

use mainstay_proto::mainstay::v1::Route;
use prost_reflect::DynamicMessage;
use tonic::Code;

use super::{
    Error,
    fields::text_of,
    kind::Kind,
    reference::{Reference, ResourceArgument},
    session::Session,
    single_broker,
};

#[derive(Clone, Debug, Default, clap::Args)]
pub struct SpaceFlags {
    /// Broker to use (default: the only one, or the target of the default route).
    #[arg(long, value_name = "NAME|ID")]
    broker: Option<String>,
    /// Registry to use instead of a broker.
    #[arg(long, value_name = "NAME|ID", conflicts_with = "broker")]
    registry: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Space {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) folder: String,
    pub(crate) kind: Kind,
}

impl SpaceFlags {
    /// The space that a flag names.
    pub(crate) async fn named(&self, session: &Session<'_>) -> Result<Option<Space>, Error> {
        let (kind, other, given) = match (&self.broker, &self.registry) {
            (Some(broker), _) => (Kind::Broker, Kind::Registry, broker),
            (None, Some(registry)) => (Kind::Registry, Kind::Broker, registry),
            (None, None) => return Ok(None),
        };
        // An unset shell variable must not select a broker that has no name.
        if given.is_empty() {
            let flag = kind.word();
            return Err(Error::Usage(format!(
                "--{flag} is empty; expected a name or an ID"
            )));
        }
        let reference = |kind| Reference::new(kind, ResourceArgument::Either(given.clone()));
        match Box::pin(reference(kind).fetch(session)).await {
            Err(error @ Error::NoSuchName { .. }) => {
                let next_step = match Box::pin(reference(other).fetch(session)).await {
                    Ok(_) => format!("it is a {0}, so use `--{0} {given}`", other.word()),
                    Err(_) if kind == Kind::Broker => {
                        "create it with `mainstay broker create NAME`".to_owned()
                    }
                    Err(_) => "create it with `mainstay iot registry create NAME`".to_owned(),
                };
                let reason = error.to_string();
                Err(Error::NotFound { reason, next_step })
            }
            found => Ok(Some(Space::of(kind, &found?))),
        }
    }

    pub(crate) async fn resolve(&self, session: &Session<'_>) -> Result<Space, Error> {
        let space = self.named_or_default(session).await?.ok_or_else(|| {
            Error::Usage(
                "there is no default broker: create it with the first `mainstay user add NAME`, or select one with \
                 --broker or --registry; `mainstay broker list` shows the brokers"
                    .into(),
            )
        })?;
        session.check_single_broker().await?;
        Ok(space)
    }

    pub(crate) fn is_given(&self) -> bool {
        self.broker.is_some() || self.registry.is_some()
    }

    pub(crate) async fn named_or_default(
        &self,
        session: &Session<'_>,
    ) -> Result<Option<Space>, Error> {
        if let Some(space) = self.named(session).await? {
            return Ok(Some(space));
        }
        let routes = session.api().routes().await?;
        let route = match (
            routes.iter().find(|route| is_default(route)),
            routes.first(),
        ) {
            (Some(default), _) => default,
            (None, None) => return Space::only_broker(session).await,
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

    pub(crate) async fn only_broker(session: &Session<'_>) -> Result<Option<Self>, Error> {
        let broker = single_broker::find(session.api()).await?;
        let selected = session.settings().folder_if_any();
        let space = broker.map(|broker| Self::of(Kind::Broker, &broker));
        Ok(space.filter(|space| selected.is_none_or(|folder| folder == space.folder)))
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

    pub(super) fn reference(&self) -> Reference {
        Reference::new(self.kind, ResourceArgument::Id(self.id.clone()))
    }

    pub(crate) fn is_broker(&self) -> bool {
        matches!(self.kind, Kind::Broker)
    }

    /// Such as `broker home`.
    pub(crate) fn label(&self) -> String {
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
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {}", self.label())
    }
}

pub(crate) fn is_default(route: &Route) -> bool {
    route.server_name.is_empty() && route.listener.is_empty()
}

pub(crate) fn is_not_found(error: &Error) -> bool {
    match error {
        Error::NoSuchName { .. } => true,
        Error::Remote(error) => error.code() == Some(Code::NotFound),
        _ => false,
    }
}
