//! The flags that name an integration, and its registry or broker.

use clap::{ArgGroup, Args};

use crate::iot::{
    Error,
    args::{InRegistry, OfBroker, ResourceSelector},
    kind::Kind,
    reference::Reference,
};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("parent").args(["registry_id", "registry_name", "broker_id", "broker_name"])))]
pub struct Parent {
    #[command(flatten)]
    registry: InRegistry,
    #[command(flatten)]
    broker: OfBroker,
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
        self.registry.given().or_else(|| self.broker.given())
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
