//! The flags that name an integration, and its registry or broker.

use clap::{ArgGroup, Args, builder::NonEmptyStringValueParser};

use crate::iot::{
    Error,
    args::{InRegistry, OfBroker, ResourceSelector},
    kind::Kind,
    reference::{Reference, ResourceArgument},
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
}

impl WhichIntegration {
    pub(super) fn is_given(&self) -> bool {
        self.reference().is_ok() || self.parent.given().is_some()
    }

    pub(super) fn reference(&self) -> Result<Reference, Error> {
        let reference = self.which.of(Kind::Integration)?;
        Ok(reference.within(self.parent.given()))
    }
}
