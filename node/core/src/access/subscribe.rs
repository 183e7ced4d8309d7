//! The right to subscribe: which canonical filters a client may read of the filter that it asked for.

use crate::{
    access::intersect::intersect,
    ids::{Actor, Principal, ResourceId, SpaceId},
    protocol::origin::BRIDGE_STATES,
    protocol::topic::TopicFilter,
    state::catalog::{COMMANDS, CONFIG, Catalog, EVENTS, Permissions, STATE, TopicForm},
};

/// What a subscription may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantedFilters {
    /// The canonical filters that are matched as such, disjoint; none for a filter that covers aliases only.
    pub canonical: Vec<TopicFilter>,
    /// How it was asked, and how what those match is named.
    pub form: TopicForm,
    /// All that its principal may read of devices, if the filter covers aliases too: interest in this is wanted, and
    /// what comes is matched by the aliases of its device as they are then.
    pub aliased: Vec<TopicFilter>,
}

impl GrantedFilters {
    pub(crate) fn filters(&self) -> impl Iterator<Item = &TopicFilter> {
        self.canonical.iter().chain(&self.aliased)
    }

    /// A group needs the permission to read all that it covers. So `devices/…` in a shared subscription does not cover future
    /// aliases of any device, if its user may not read all devices.
    pub(crate) fn narrow_for_group(
        &mut self,
        principal: &Principal,
        filter: &TopicFilter,
        permissions: &Permissions,
        catalog: &Catalog,
    ) {
        if self.form == TopicForm::Plain
            && !permissions.reads_all(self.aliased.iter())
            && !begins_alias(principal.space.id(), filter, catalog)
        {
            self.aliased.clear();
        }
    }
}

/// A filter within which its principal may read nothing; answered 0x80 [MQTT-3.9.3-2].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no permission to read any topic of the filter")]
pub struct DeniedFilter;

/// Decides what of a filter a principal may read.
///
/// A filter that covers aliases is granted whether there are any or not, since they may come later. But one such as
/// `devices/…` is granted only if the principal may read these topics, or if an alias begins in the same way now. A filter
/// that names a device is granted only if the registry has it; one with `+` in its place covers later devices too.
///
/// # Errors
///
/// [`DeniedFilter`] if nothing, or if the canonical filter would be longer than a filter can be.
pub fn subscribe(
    principal: &Principal,
    filter: &TopicFilter,
    catalog: &Catalog,
) -> Result<GrantedFilters, DeniedFilter> {
    grant(principal, filter, catalog, |registry, filter| {
        names_no_foreign_device(registry, filter, catalog)
    })
}

/// As [`subscribe`], for a stream. That has only the topics of its own registry, but also those of deleted devices.
pub(super) fn subscribe_to_history(
    principal: &Principal,
    filter: &TopicFilter,
    catalog: &Catalog,
) -> Result<GrantedFilters, DeniedFilter> {
    grant(principal, filter, catalog, |_, _| true)
}

fn grant(
    principal: &Principal,
    filter: &TopicFilter,
    catalog: &Catalog,
    is_own: impl Fn(ResourceId, &TopicFilter) -> bool,
) -> Result<GrantedFilters, DeniedFilter> {
    let asked = filter.as_str();
    let registry = match principal.space {
        SpaceId::Broker(_)
            if asked.starts_with('$')
                && !asked.starts_with(BRIDGE_STATES)
                && !principal.is_user() =>
        {
            return Err(DeniedFilter);
        }
        SpaceId::Broker(_) => {
            return Ok(GrantedFilters {
                canonical: vec![filter.clone()],
                form: TopicForm::Canonical,
                aliased: Vec::new(),
            });
        }
        SpaceId::Registry(registry) => registry,
    };
    let (form, actor) = (form_of(asked), principal.topic_actor());
    let canonical: Vec<TopicFilter> = match form {
        TopicForm::Alias => Vec::new(),
        _ => rights(registry, actor, form)
            .iter()
            .filter_map(|right| right.within(filter))
            .filter(|filter| is_own(registry, filter))
            .collect(),
    };
    let aliased = match form {
        TopicForm::Alias => aliases(actor),
        TopicForm::Plain if !canonical.is_empty() || begins_alias(registry, filter, catalog) => {
            aliases(actor)
        }
        TopicForm::Plain | TopicForm::Canonical | TopicForm::Me => Vec::new(),
    };
    if canonical.is_empty() && aliased.is_empty() {
        return Err(DeniedFilter);
    }
    Ok(GrantedFilters {
        canonical,
        form,
        aliased,
    })
}

/// A filter whose first level is a wildcard covers aliases only, like every other without `$`.
fn form_of(asked: &str) -> TopicForm {
    match asked.split_once('/') {
        Some(("$me", _)) => TopicForm::Me,
        Some(("devices" | "registries", _)) => TopicForm::Plain,
        _ if asked == "$me" => TopicForm::Me,
        _ if asked.starts_with('$') => TopicForm::Canonical,
        _ => TopicForm::Alias,
    }
}

/// All topics of devices that a principal may read, whatever they are called.
fn aliases(actor: Actor) -> Vec<TopicFilter> {
    let (whose, kinds) = match &actor {
        Actor::Device(device) => (device.as_str(), [COMMANDS, CONFIG]),
        Actor::Registry => ("+", [EVENTS, STATE]),
        Actor::Broker | Actor::User(_) => return Vec::new(),
    };
    let filter = |kind: &str| TopicFilter::new(&format!("$devices/{whose}/{kind}/#")).ok();
    kinds.into_iter().filter_map(filter).collect()
}

/// Whether the registry has the device that a canonical filter names, if it names one.
fn names_no_foreign_device(registry: ResourceId, filter: &TopicFilter, catalog: &Catalog) -> bool {
    let mut levels = filter.levels();
    match (levels.next(), levels.next()) {
        (Some("$devices" | "$monitoring" | "$presence"), Some(device)) if device != "+" => device
            .parse()
            .is_ok_and(|device| catalog.device_in(&registry, &device)),
        _ => true,
    }
}

/// Whether a name that begins as the filter does may begin with an alias.
fn begins_alias(registry: ResourceId, asked: &TopicFilter, catalog: &Catalog) -> bool {
    let literal = asked.literal_prefix();
    catalog.resolve(&registry, literal).is_some()
        || catalog
            .list_aliases(&registry, literal)
            .next()
            .is_some_and(|(alias, ..)| alias.starts_with(literal))
}

/// One pattern of the rights table, as it is written in one form.
struct RightPattern {
    /// How the form writes the beginning.
    head: &'static str,
    /// What that is canonically.
    canonical: String,
    /// The rest, the same in both.
    tail: String,
}

impl RightPattern {
    /// What this right allows of a filter, in canonical form: `$me/device/…` becomes `$devices/ID/…`.
    fn within(&self, filter: &TopicFilter) -> Option<TopicFilter> {
        let pattern = format!("{}{}", self.head, self.tail);
        let shared = intersect(filter.as_str(), &pattern)?;
        // The pattern's head is literal, so the shared filter begins with it.
        let tail = shared.strip_prefix(self.head)?;
        if filter.as_str() == shared && self.head == self.canonical {
            return Some(filter.clone());
        }
        TopicFilter::new(&format!("{}{tail}", self.canonical)).ok()
    }
}

fn rights(registry: ResourceId, actor: Actor, form: TopicForm) -> Vec<RightPattern> {
    let kinds = match actor {
        Actor::Device(_) => [COMMANDS, CONFIG],
        Actor::Registry => [EVENTS, STATE],
        Actor::Broker | Actor::User(_) => return Vec::new(),
    };
    let mut rights = Vec::with_capacity(6);
    if form == TopicForm::Me {
        let Actor::Device(device) = actor else {
            return rights;
        };
        for kind in kinds {
            rights.push(right(
                "$me/device",
                format!("$devices/{device}"),
                format!("/{kind}/#"),
            ));
            let canonical = format!("$registries/{registry}");
            rights.push(right("$me/registry", canonical, format!("/{kind}/#")));
        }
        rights.push(right(
            "$me/monitoring",
            format!("$monitoring/{device}"),
            "/json".to_owned(),
        ));
        return rights;
    }
    let (devices, registries) = match form {
        TopicForm::Plain => ("devices", "registries"),
        _ => ("$devices", "$registries"),
    };
    let whose = match &actor {
        Actor::Device(device) => device.as_str(),
        _ => "+",
    };
    for kind in kinds {
        rights.push(right(
            devices,
            "$devices".to_owned(),
            format!("/{whose}/{kind}/#"),
        ));
        rights.push(right(
            registries,
            "$registries".to_owned(),
            format!("/{registry}/{kind}/#"),
        ));
    }
    if form == TopicForm::Canonical {
        rights.push(right(
            "$monitoring",
            "$monitoring".to_owned(),
            "/+/json".to_owned(),
        ));
        rights.push(right(
            "$presence",
            "$presence".to_owned(),
            format!("/{whose}"),
        ));
    }
    rights
}

fn right(head: &'static str, canonical: String, tail: String) -> RightPattern {
    RightPattern {
        head,
        canonical,
        tail,
    }
}
