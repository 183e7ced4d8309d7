//! The flags that name an integration, and its registry or broker.

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};
use prost_reflect::Value;

use crate::iot::{
    Error,
    args::{InRegistry, OfBroker, ResourceSelector},
    kind::Kind,
    reference::{self, Reference, ResourceArgument},
    session::Session,
    space::SpaceFlags,
};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("parent").args(["registry", "registry_id", "registry_name", "broker", "broker_id", "broker_name"])))]
pub struct Parent {
    #[command(flatten)]
    broker: OfBroker,
    /// Registry, by name or ID.
    #[arg(long, value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
    registry: Option<String>,
    #[command(flatten)]
    in_registry: InRegistry,
}

#[derive(Debug, Args)]
pub struct WhichIntegration {
    #[command(flatten)]
    which: ResourceSelector,
    #[command(flatten)]
    parent: Parent,
}

impl Parent {
    pub(super) fn given(&self) -> Option<Reference> {
        let either = self.registry.clone().map(ResourceArgument::Either);
        let registry = either.map(|given| Reference::new(Kind::Registry, given));
        registry
            .or_else(|| self.in_registry.given())
            .or_else(|| self.broker.given())
    }

    /// The request's `registry_id` or `broker_id`; without a flag, that of the default space.
    pub(super) async fn id_field(
        &self,
        session: &Session<'_>,
    ) -> Result<(&'static str, Value), Error> {
        let parent = match self.given() {
            Some(given) => given,
            None => SpaceFlags::default().resolve(session).await?.reference(),
        };
        reference::parent(session, Some(&parent)).await
    }
}

impl WhichIntegration {
    pub(super) fn is_given(&self) -> bool {
        self.reference().is_ok() || self.parent.given().is_some()
    }

    pub(super) fn parent(&self) -> Option<Reference> {
        self.parent.given()
    }

    pub(super) fn reference(&self) -> Result<Reference, Error> {
        let reference = self.which.of(Kind::Integration)?;
        Ok(reference.within(self.parent.given()))
    }
}
