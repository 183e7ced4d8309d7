//! Single sign-on with OpenID Connect.

use std::{fmt, net::IpAddr, path::PathBuf};

use http::Uri;
use mainstay_core::state::catalog::{Grant, Role};
use mainstay_files::secret::{self, Lookalike};
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Error, error::rule};

/// Hosts of issuers at which anybody can have an account.
const PUBLIC_HOSTS: [&str; 14] = [
    "accounts.google.com",
    "api.login.yahoo.com",
    "appleid.apple.com",
    "codeberg.org",
    "discord.com",
    "gitea.com",
    "gitlab.com",
    "huggingface.co",
    "login.live.com",
    "login.salesforce.com",
    "orcid.org",
    "slack.com",
    "www.facebook.com",
    "www.linkedin.com",
];
/// The tenant of all personal accounts at Microsoft.
const PUBLIC_TENANT: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";

/// `[oidc]`
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Oidc {
    /// The provider's issuer URL, exactly as its discovery document has it.
    pub issuer: String,
    /// The ID of the client that is registered at the provider.
    pub client_id: String,
    /// Its secret, or a [reference](../operate/secrets.md) such as `${secret.oidc}`. Default: none, for a public client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// CA certificates of the provider (PEM). Default: the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The console's URL, as registered at the provider, such as `https://mqtt.example.org:8443/console/`.
    pub redirect_url: String,
    /// The scopes to request. Default: openid, email and profile.
    #[serde(default = "default_scopes")]
    pub scopes: Vec<String>,
    /// The claim that has a person's groups, or a path such as `realm_access.roles`. Default: groups.
    #[serde(default = "default_groups_claim")]
    pub groups_claim: String,
    /// Entries of the form `GROUP=ROLE` or `GROUP=ROLE:FOLDER_ID`; the first that matches decides. `email:ADDRESS` in place of a group
    /// matches a verified address, and `*` everybody.
    pub roles: Vec<String>,
    /// How long a sign-in lasts. Default: 8.
    #[serde(default = "default_session_hours")]
    #[schemars(range(min = 1, max = 24))]
    pub session_hours: u32,
}

fn default_scopes() -> Vec<String> {
    ["openid", "email", "profile"].map(str::to_owned).into()
}

fn default_groups_claim() -> String {
    "groups".to_owned()
}

fn default_session_hours() -> u32 {
    8
}

impl Oidc {
    /// Google's issuer, at which anybody can have an account.
    pub const GOOGLE: &str = "https://accounts.google.com";

    /// Whom an entry of `roles` matches, and what it grants. Group names from LDAP contain `=`.
    pub fn role(entry: &str) -> Option<(&str, Grant)> {
        let (group, grant) = entry.rsplit_once('=')?;
        let (role, folder) = match grant.trim().split_once(':') {
            Some((role, folder)) => (role, Some(folder.parse().ok()?)),
            None => (grant.trim(), None),
        };
        let role = Role::ALL.into_iter().find(|one| one.label() == role)?;
        Some((group.trim(), Grant { role, folder })).filter(|(group, _)| !group.is_empty())
    }

    /// Whether a URL may carry codes and tokens: `https`, or `http` on loopback, without credentials or a fragment.
    pub fn is_safe_url(url: &str) -> bool {
        let Ok(uri) = url.parse::<Uri>() else {
            return false;
        };
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let has_user = uri
            .authority()
            .is_some_and(|authority| authority.as_str().contains('@'));
        let is_secure =
            uri.scheme_str() == Some("https") || uri.scheme_str() == Some("http") && is_loopback;
        is_secure && !host.is_empty() && !has_user && !url.contains('#')
    }

    /// Equal on nodes that give each person the same role.
    pub fn digest(&self) -> String {
        let settings = serde_json::json!([self.issuer, self.groups_claim, self.roles]);
        let hash = digest(&SHA256, settings.to_string().as_bytes());
        let bytes = hash.as_ref().iter().take(6);
        let number = bytes.fold(0, |number, byte| number << 8 | u64::from(*byte));
        format!("{number:012x}")
    }

    /// Of entries of `roles` that never match, or that let everybody change something.
    pub(super) fn warnings(&self) -> Vec<String> {
        let (mut warnings, mut earlier) = (Vec::new(), Vec::<(&String, &str)>::new());
        for entry in &self.roles {
            let Some((group, grant)) = Self::role(entry) else {
                continue;
            };
            let is_address = group.starts_with("email:") || self.groups_claim == "email";
            let covers = |other: &str| {
                other == "*" || other == group || is_address && other.eq_ignore_ascii_case(group)
            };
            if let Some((first, _)) = earlier.iter().find(|(_, other)| covers(other)) {
                warnings.push(format!(
                    "oidc.roles: {entry:?} has no effect, because the first entry that matches decides, and {first:?} comes before it"
                ));
            } else if group == "*" && !matches!(grant.role, Role::Viewer | Role::Operator) {
                warnings.push(format!(
                    "oidc.roles: {entry:?} lets everybody with an account at {} make changes or publish; name a group instead",
                    self.issuer
                ));
            }
            earlier.push((entry, group));
        }
        warnings
    }

    fn has_public_issuer(&self) -> bool {
        let issuer = self.issuer.to_ascii_lowercase().parse::<Uri>();
        issuer.is_ok_and(|uri| {
            uri.host().is_some_and(|host| PUBLIC_HOSTS.contains(&host))
                || uri.path().contains(PUBLIC_TENANT)
        })
    }

    pub(super) fn validate(&self, has_api: bool, has_secrets: bool) -> Result<(), Error> {
        rule(
            has_api,
            "oidc",
            "needs the section api, which serves the console",
            &"none",
        )?;
        for (key, url) in [
            ("oidc.issuer", &self.issuer),
            ("oidc.redirect_url", &self.redirect_url),
        ] {
            let expected = "must be an https:// URL, or http:// on loopback, without a user, query or fragment";
            let found = mainstay_targets::secrets::redact_url(url);
            rule(
                Self::is_safe_url(url) && !url.contains('?'),
                key,
                expected,
                &format_args!("{found:?}"),
            )?;
        }
        let is_console = self.redirect_url.ends_with("/console/");
        rule(
            is_console,
            "oidc.redirect_url",
            "must end with /console/",
            &self.redirect_url,
        )?;
        let is_issuer = !self.issuer.contains("/.well-known/");
        rule(
            is_issuer,
            "oidc.issuer",
            "must be the URL before /.well-known/",
            &self.issuer,
        )?;
        for (key, text) in [
            ("oidc.client_id", &self.client_id),
            ("oidc.groups_claim", &self.groups_claim),
        ] {
            rule(!text.is_empty(), key, "must not be empty", &"nothing")?;
        }
        if let Some(text) = &self.client_secret {
            let (key, reference) = ("oidc.client_secret", secret::reference(text));
            let is_valid = !text.is_empty()
                && reference.is_ok()
                && secret::lookalike(text) != Some(Lookalike::Certain);
            rule(
                is_valid,
                key,
                "must be the secret, or ${secret.NAME}",
                &"neither",
            )?;
            let can_resolve = has_secrets || matches!(reference, Ok(None));
            rule(
                can_resolve,
                key,
                "is a reference, which needs secrets.directory",
                &"none",
            )?;
        }
        let has_openid = self.scopes.iter().any(|scope| scope == "openid");
        rule(
            has_openid,
            "oidc.scopes",
            "must include openid",
            &format_args!("{:?}", self.scopes),
        )?;
        rule(
            !self.roles.is_empty(),
            "oidc.roles",
            "needs an entry such as \"mqtt-admins=admin\"",
            &"none",
        )?;
        let roles = Role::ALL.map(Role::label).join(", ");
        for entry in &self.roles {
            let (found, parsed) = (format!("{entry:?}"), Self::role(entry));
            let expected = format!(
                "must have entries GROUP=ROLE or GROUP=ROLE:FOLDER_ID, with one of the roles {roles}"
            );
            rule(parsed.is_some(), "oidc.roles", expected, &found)?;
            let group = parsed.map_or("", |(group, _)| group);
            let is_address = |address: &str| {
                address.contains('@') && !address.starts_with('@') && !address.contains([' ', '*'])
            };
            let whole = "must have one whole address after email:, without spaces or wildcards";
            rule(
                group.strip_prefix("email:").is_none_or(is_address),
                "oidc.roles",
                whole,
                &found,
            )?;
            let admits_all = group == "*" && self.has_public_issuer();
            let instead = "must not have * for an issuer at which anybody can have an account: use a group or email:ADDRESS, or at Google \
                           your domain with groups_claim = \"hd\"";
            rule(!admits_all, "oidc.roles", instead, &found)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Oidc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Oidc");
        fields.field("issuer", &self.issuer).finish_non_exhaustive()
    }
}
