//! What of a resource is logged: its own log options, or those of a device's registry.

use std::sync::Arc;

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Catalog, ResourceParent, Status},
};

use super::Level;

/// What is to be done with lines of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoggingPolicy {
    /// The resource is gone: nothing is written, and what is there may go.
    Gone,
    /// Its logging is switched off: nothing is written.
    Off,
    /// Lines of this number and above are written; 0 is all.
    From(u8),
}

impl LoggingPolicy {
    pub(super) fn admits(self, level: Level) -> bool {
        matches!(self, Self::From(least) if level.number() >= least)
    }
}

/// Looks a resource up in the newest state. Called on the writer's thread, once a line.
pub type Rule = Arc<dyn Fn(&ResourceId) -> LoggingPolicy + Send + Sync>;

/// What the catalog says of a resource; a device has no log options, and follows its registry.
pub fn verdict(catalog: &Catalog, id: &ResourceId) -> LoggingPolicy {
    let Some(resource) = catalog.get(id) else {
        return LoggingPolicy::Gone;
    };
    if catalog.is_deleting(resource) {
        return LoggingPolicy::Gone;
    }
    let owner = match &resource.parent {
        ResourceParent::Device(registry) => catalog.get(registry),
        ResourceParent::User(space) => catalog.get(&space.id()),
        ResourceParent::Registry(_) | ResourceParent::Broker(_) => Some(resource),
    };
    let Some(owner) = owner.filter(|owner| owner.status != Status::Deleting) else {
        return LoggingPolicy::Gone;
    };
    match &owner.settings.log {
        Some(options) if options.disabled => LoggingPolicy::Off,
        Some(options) => LoggingPolicy::From(options.min_level),
        None => LoggingPolicy::From(0),
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::state::catalog::{LogOptions, Resource};

    use super::*;

    #[test]
    fn a_device_follows_its_registry_and_what_is_gone_is_known() {
        let [registry, device, gone] = [
            "are00000000000000001",
            "are00000000000000002",
            "are00000000000000003",
        ]
        .map(|id| id.parse::<ResourceId>().unwrap());
        let with = |log: Option<LogOptions>| {
            let mut catalog = Catalog::default();
            let mut resource = Resource::registry(registry, "folder".parse().unwrap(), "r");
            resource.settings.log = log.map(Box::new);
            catalog.create(resource).unwrap();
            catalog
                .create(Resource::device(device, registry, "d"))
                .unwrap();
            [registry, device, gone].map(|id| verdict(&catalog, &id))
        };
        assert_eq!(
            with(None),
            [
                LoggingPolicy::From(0),
                LoggingPolicy::From(0),
                LoggingPolicy::Gone
            ]
        );
        let off = LogOptions {
            disabled: true,
            ..LogOptions::default()
        };
        assert_eq!(
            with(Some(off)),
            [LoggingPolicy::Off, LoggingPolicy::Off, LoggingPolicy::Gone]
        );
        let warnings = LogOptions {
            min_level: 4,
            ..LogOptions::default()
        };
        assert_eq!(with(Some(warnings))[1], LoggingPolicy::From(4));
        assert!(
            !LoggingPolicy::From(4).admits(Level::Info)
                && LoggingPolicy::From(4).admits(Level::Warn)
        );
        assert!(
            LoggingPolicy::From(0).admits(Level::Info)
                && !LoggingPolicy::From(5).admits(Level::Warn)
        );
    }
}
