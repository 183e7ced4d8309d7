//! Login names, roles and routes. The structs are stored by the position of their fields.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ResourceId, SpaceId},
    state::catalog::{Credential, GrantedSettings, LoginGrant, Rule, RuleAction, RuleFilter},
};

/// How a user or device logs in, and what a user may do. Every user has one; a device only if it needs one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub settings: IdentitySettings,
    /// The issuer that created it.
    pub created_by: Option<ResourceId>,
    /// Counts the logins that changed its attributes or rules; see [`super::Issuance`].
    pub generation: u8,
    /// Stored in a record of its own.
    #[serde(skip)]
    pub granted: GrantedSettings,
    /// It was given other roles than its issuer's, which has since got the same. It must not follow the issuer's next change.
    /// Stored in a record of its own.
    #[serde(skip)]
    pub has_own_roles: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentitySettings {
    /// Unique in its space. Empty for the anonymous user, and for a device without a login name.
    pub login: Arc<str>,
    pub is_disabled: bool,
    /// These three are empty for a device.
    pub rules: Vec<Rule>,
    pub roles: Vec<Arc<str>>,
    pub attributes: BTreeMap<Arc<str>, Arc<str>>,
}

impl Identity {
    /// As a login leaves it whose issuer maps these attributes.
    #[must_use]
    pub fn after_login(
        &self,
        attributes: &BTreeMap<Arc<str>, Arc<str>>,
        grant: Option<&LoginGrant>,
    ) -> Self {
        let mut after = self.clone();
        if let Some(grant) = grant {
            after.granted = GrantedSettings {
                has_rules: !grant.rules.is_empty(),
                has_attributes: !grant.attributes.is_empty(),
            };
            if after.granted.has_rules || self.granted.has_rules {
                after.settings.rules.clone_from(&grant.rules);
            }
            if after.granted.has_attributes || self.granted.has_attributes {
                after.settings.attributes.clone_from(&grant.attributes);
            }
        }
        after.settings.attributes.extend(attributes.clone());
        after
    }

    pub fn has_attributes(&self, attributes: &BTreeMap<Arc<str>, Arc<str>>) -> bool {
        let own = &self.settings.attributes;
        attributes
            .iter()
            .all(|(name, value)| own.get(name) == Some(value))
    }

    /// Rules or attributes that an operator replaces entirely are no longer a grant's, so the next login does not remove them.
    pub(super) fn granted_after_edit(&self, new: &IdentitySettings) -> GrantedSettings {
        let old = &self.settings;
        let is_kept =
            |(name, value): (&Arc<str>, &Arc<str>)| new.attributes.get(name) == Some(value);
        GrantedSettings {
            has_rules: self.granted.has_rules
                && old.rules.iter().any(|rule| new.rules.contains(rule)),
            has_attributes: self.granted.has_attributes && old.attributes.iter().any(is_kept),
        }
    }

    /// The grant that would leave it as it is.
    pub fn grant(&self) -> LoginGrant {
        let mut grant = LoginGrant::default();
        if self.granted.has_rules {
            grant.rules.clone_from(&self.settings.rules);
        }
        if self.granted.has_attributes {
            grant.attributes.clone_from(&self.settings.attributes);
        }
        grant
    }
}

impl IdentitySettings {
    /// An import never enables a user, since its list may be older than the command that disabled the user.
    #[must_use]
    pub fn imported_over(&self, stored: &Self) -> Self {
        Self {
            is_disabled: self.is_disabled || stored.is_disabled,
            ..self.clone()
        }
    }
}

/// Rules that several users of one space share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRole {
    pub name: Arc<str>,
    pub description: Arc<str>,
    pub rules: Vec<Rule>,
}

impl UserRole {
    pub(crate) const READ_ONLY: &str = "readonly";
    pub const READ_WRITE: &str = "readwrite";

    /// The roles that every space has. Apply uses their rules, so changing them needs a feature level.
    pub fn built_in(space: &SpaceId) -> &'static [Arc<Self>; 2] {
        static REGISTRY: LazyLock<[Arc<UserRole>; 2]> = LazyLock::new(|| {
            let topics = ["$devices/#", "$registries/#"];
            built_in_roles(&topics, &["$monitoring/#", "$presence/#"], &[])
        });
        static BROKER: LazyLock<[Arc<UserRole>; 2]> =
            LazyLock::new(|| built_in_roles(&["#"], &["$SYS/#"], &["$SYS/broker/connection/#"]));
        match space {
            SpaceId::Registry(_) => &REGISTRY,
            SpaceId::Broker(_) => &BROKER,
        }
    }
}

fn built_in_roles(
    topics: &[&str],
    also_read: &[&str],
    also_published: &[&str],
) -> [Arc<UserRole>; 2] {
    let role = |name: &str, description: &str, action, published: &[&str]| {
        let rules = topics.iter().map(|filter| (action, *filter));
        let rules = rules.chain(also_read.iter().map(|filter| (RuleAction::Read, *filter)));
        let rules = rules.chain(
            published
                .iter()
                .map(|filter| (RuleAction::Publish, *filter)),
        );
        let allow = |(action, filter)| Rule {
            is_allowed: true,
            action,
            filter: RuleFilter::new(filter).expect("the built-in filters are valid"),
        };
        Arc::new(UserRole {
            name: name.into(),
            description: description.into(),
            rules: rules.map(allow).collect(),
        })
    };
    [
        role(
            UserRole::READ_ONLY,
            "Reads all topics",
            RuleAction::Read,
            &[],
        ),
        role(
            UserRole::READ_WRITE,
            "Reads and publishes to all topics",
            RuleAction::All,
            also_published,
        ),
    ]
}

/// The connections that a [`LoginRoute`] is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteKey {
    /// The TLS server name, in lower case.
    ServerName(Arc<str>),
    Listener(Arc<str>),
    Default,
}

/// The space in which the login names of some connections are looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRoute {
    pub space: SpaceId,
    /// Clients without credentials connect as the space's anonymous user.
    pub allows_anonymous: bool,
    /// So do clients whose login matches nobody. Implies `allows_anonymous`, and is stored as another kind of edit and record.
    #[serde(skip)]
    pub allows_any_login: bool,
}

impl LoginRoute {
    pub fn for_any_login(space: SpaceId) -> Self {
        Self {
            space,
            allows_anonymous: true,
            allows_any_login: true,
        }
    }

    /// The credentials by which its clients connect as the anonymous user.
    pub(super) fn anonymous_credentials(self) -> impl Iterator<Item = Credential> {
        let anonymous = self.allows_anonymous.then_some(Credential::Anonymous);
        let any_login = self.allows_any_login.then_some(Credential::AnyLogin);
        anonymous.into_iter().chain(any_login)
    }
}
