//! What a client presents at login, and which space and identities that refers to. Nothing here verifies anything.

use std::{fmt, net::IpAddr};

use mainstay_core::{
    ids::{Principal, ResourceId, SpaceId},
    state::catalog::{Catalog, Fingerprint, LoginRoute, Password},
};
use rustls::pki_types::CertificateDer;

use crate::runtime::tls::ClientCertificate;

#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    /// The client's own address, not its balancer's where that is known.
    pub address: IpAddr,
    /// The listener's name in the configuration.
    pub listener: &'a str,
    /// The TLS server name, in lower case.
    pub server_name: Option<&'a str>,
    pub username: Option<&'a str>,
    pub password: Option<&'a [u8]>,
    /// The listener admits no anonymous client, and has left `password` out.
    pub requires_certificate: bool,
    /// What the TLS handshake says of the client's certificate.
    pub certificate: Option<&'a ClientCertificate>,
    /// The certificates that the client sent, its own first.
    pub chain: &'a [CertificateDer<'static>],
}

/// A user name within its scope. Failed logins are counted by this, so that each tenant has its own count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScopedName<'a> {
    /// `None` for a resource ID, which is unique in the cluster.
    pub(super) space: Option<SpaceId>,
    pub(super) name: &'a str,
}

/// An identity that a user name may refer to.
pub(super) struct Candidate<'a> {
    pub(super) name: ScopedName<'a>,
    pub(super) principal: Principal,
    pub(super) passwords: &'a [Password],
}

impl<'a> Attempt<'a> {
    /// The AWS device SDKs append `?SDK=…` to the user name, or `&SDK=…` if it contains `?`. This removes that, unless somebody
    /// has the whole name.
    #[must_use]
    pub(crate) fn without_sdk_metrics(self, catalog: &Catalog) -> Self {
        let Some((name, query)) = self.username.and_then(|name| Some((name, name.find('?')?)))
        else {
            return self;
        };
        let rest = &name[query..];
        match rest.find("?SDK=").or_else(|| rest.find("&SDK=")) {
            Some(metrics) if self.candidates(catalog).next().is_none() => Self {
                username: Some(&name[..query + metrics]),
                ..self
            },
            _ => self,
        }
    }

    /// Whose login it would be: the owner of a certificate that is used, else the owner of the user name, which is not proven.
    pub(crate) fn named(&self, catalog: &Catalog) -> Option<Principal> {
        let fingerprint = self.fingerprint().filter(|_| self.password().is_none());
        let attempt = self.without_sdk_metrics(catalog);
        fingerprint
            .and_then(|fingerprint| catalog.certificate_owner(&fingerprint))
            .or_else(|| Some(attempt.candidates(catalog).next()?.principal))
    }

    /// Whether the login may turn out to be one of a principal that satisfies `is_wanted`. Costs no hash.
    pub(crate) fn may_be(&self, catalog: &Catalog, is_wanted: impl Fn(Principal) -> bool) -> bool {
        if self.username.is_none() || self.password.is_none() {
            return true;
        }
        let has_issuer = |space| catalog.issuers(&space).next().is_some();
        self.candidates(catalog).any(|one| is_wanted(one.principal))
            || (!self.is_password_login_by_id(catalog)
                && self.space(catalog).is_some_and(has_issuer))
            || (self.username().is_none() && self.password().is_none())
            || self.any_login_space(catalog).is_some()
    }

    /// The space of the route, if that allows any login and this one names no identity and no other space. Whoever names an
    /// identity must prove it, so that a wrong password never silently changes a client's permissions.
    pub(super) fn any_login_space(&self, catalog: &Catalog) -> Option<SpaceId> {
        let route = self
            .route(catalog)
            .filter(|route| route.allows_any_login && !self.requires_certificate)?;
        let owner = self
            .fingerprint()
            .and_then(|one| catalog.certificate_owner(&one));
        let is_unknown = owner.is_none() && self.candidates(catalog).next().is_none();
        self.space(catalog)
            .filter(|space| is_unknown && *space == route.space)
    }

    /// The user name, unless it matches nobody and the client seems to have sent its secret in that field.
    pub(crate) fn shown_username(&self, catalog: &Catalog) -> &'a str {
        let is_known = self.candidates(catalog).next().is_some();
        let may_be_secret = self.password().is_none() || self.may_be_swapped(catalog);
        match self.username.unwrap_or_default() {
            name if is_known => name,
            _ if may_be_secret => "",
            // The AWS SDKs put the token of a custom authorizer into a query.
            name => name.split_inclusive('?').next().unwrap_or_default(),
        }
    }

    /// Whether the password is somebody's user name.
    fn may_be_swapped(&self, catalog: &Catalog) -> bool {
        let Some(name) = self.password().and_then(|text| str::from_utf8(text).ok()) else {
            return false;
        };
        let swapped = Self {
            username: Some(name),
            ..*self
        };
        let mistyped = name.trim().to_lowercase();
        let is_in_space = self.space(catalog).is_some_and(|space| {
            let mut names = [name, &mistyped].into_iter();
            names.any(|name| catalog.login_named(&space, name).is_some())
        });
        is_in_space || swapped.candidates(catalog).next().is_some()
    }

    /// Why the user name may be unknown. It never repeats the name, which may be a misplaced password.
    pub(crate) fn unknown_name_hint(&self, catalog: &Catalog) -> String {
        let ScopedName { space, name } = self.without_sdk_metrics(catalog).login_name(catalog);
        let Some(space) = space else {
            return "no device has this ID, and no route selects a broker for user names; see `mainstay route list`".to_owned();
        };
        let is_user = |name: &str| !name.is_empty() && catalog.login_named(&space, name).is_some();
        let similar = [name.trim().to_owned(), name.trim().to_lowercase()];
        if let Some(similar) = similar.iter().find(|name| is_user(name)) {
            return format!("it differs from the user {similar} only in case or white space");
        }
        if self.may_be_swapped(catalog) {
            return "the user name and the password may be swapped".to_owned();
        }
        let kind = match space {
            SpaceId::Registry(_) => "registry",
            SpaceId::Broker(_) => "broker",
        };
        let id = space.id();
        let name = catalog.get(&id).map(|space| &*space.settings.name);
        let name = name.filter(|name| !name.is_empty()).unwrap_or(id.as_str());
        format!("the {kind} {name} has no such user; see `mainstay user list`")
    }

    /// Clients that always send both fields leave them empty to mean none.
    pub(super) fn username(&self) -> Option<&'a str> {
        self.username.filter(|name| !name.is_empty())
    }

    pub(super) fn password(&self) -> Option<&'a [u8]> {
        self.password.filter(|password| !password.is_empty())
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        match self.certificate? {
            ClientCertificate::Proven(proven) => Some(proven.fingerprint()),
            ClientCertificate::Vouched(vouched) => Some(vouched.fingerprint()),
            ClientCertificate::Unproven(_) => None,
        }
    }

    pub(super) fn route(&self, catalog: &Catalog) -> Option<LoginRoute> {
        catalog.route_for(self.server_name, self.listener)
    }

    /// The space whose issuers the login is checked against.
    pub(crate) fn space(&self, catalog: &Catalog) -> Option<SpaceId> {
        self.login_name(catalog).space
    }

    /// The user name without its prefix, in the space that the prefix or else the route selects.
    pub(super) fn login_name(&self, catalog: &Catalog) -> ScopedName<'a> {
        self.prefixed(catalog)
            .unwrap_or_else(|| self.routed(catalog))
    }

    /// The user name as an ID, whether or not a resource has it.
    pub(super) fn id(&self) -> Option<ScopedName<'a>> {
        let name = self.username?;
        let is_id = name.parse::<ResourceId>().is_ok();
        is_id.then_some(ScopedName { space: None, name })
    }

    pub(super) fn is_password_login_by_id(&self, catalog: &Catalog) -> bool {
        let owner = self.id().and_then(|id| id.find(catalog));
        owner.is_some_and(|owner| !owner.passwords.is_empty())
    }

    /// The owner of the ID, of the name after the prefix, and of the whole name in the route's space. Tenants choose the IDs that
    /// they import, so an ID must not hide a login name: the password decides.
    pub(super) fn candidates<'b>(
        &self,
        catalog: &'b Catalog,
    ) -> impl Iterator<Item = Candidate<'b>> + use<'a, 'b>
    where
        'a: 'b,
    {
        let routed = Some(self.routed(catalog)).filter(|name| name.space.is_some());
        let names = [self.id(), self.prefixed(catalog), routed];
        let found = names.map(|name| name?.find(catalog));
        found.into_iter().flatten()
    }

    /// Splits `SPACE_ID/NAME` only at the ID of an existing registry or broker, since login names may contain a slash.
    fn prefixed(&self, catalog: &Catalog) -> Option<ScopedName<'a>> {
        let (prefix, name) = self.username?.split_once('/')?;
        let space = Some(catalog.space(&prefix.parse().ok()?)?);
        Some(ScopedName { space, name })
    }

    fn routed(&self, catalog: &Catalog) -> ScopedName<'a> {
        ScopedName {
            space: self.route(catalog).map(|route| route.space),
            name: self.username.unwrap_or_default(),
        }
    }
}

impl<'a> ScopedName<'a> {
    fn find(self, catalog: &'a Catalog) -> Option<Candidate<'a>> {
        let id = match self.space {
            None => self.name.parse().ok()?,
            // The empty name is that of the anonymous user.
            Some(_) if self.name.is_empty() => return None,
            Some(space) => catalog.login_named(&space, self.name)?,
        };
        let (principal, passwords) = catalog.login(&id)?;
        Some(Candidate {
            name: self,
            principal,
            passwords,
        })
    }
}

impl fmt::Debug for Attempt<'_> {
    /// Without the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Attempt({}, {})", self.address, self.listener)
    }
}
