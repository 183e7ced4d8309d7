//! The changes of the catalog that the API proposes, and the access that they revoke.

use std::{borrow::Cow, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Actor, LogPosition, Principal, ResourceId, SpaceId},
    state::{
        catalog::{
            AccessEdit, Certificate, CertificateText, Credential, Export, FileReport, Fingerprint,
            Operation, Password, Resource, ServiceAccount, Settings, Token,
        },
        integrations::IntegrationEdit,
        streams::StreamEdit,
    },
    time::WallTime,
};

/// One change of the catalog by a person or a program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// When it was asked for, on the clock of the node that proposes it.
    pub at: WallTime,
    pub edit: Edit,
    /// The operation of the API that is stored with it. If one with the same key exists, nothing changes.
    pub operation: Option<Box<Operation>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// A new resource with all that it has. One of the same ID, place and name is left as it is.
    Create(Box<Resource>),
    /// Other settings, if the resource is still as it was read.
    Update {
        id: ResourceId,
        /// The version that was read.
        expected: LogPosition,
        /// All settings, also those that stay.
        settings: Box<Settings>,
    },
    /// A registry accepts connections or not.
    SetDisabled {
        registry: ResourceId,
        /// Whether it is disabled.
        disabled: bool,
    },
    /// Begins to delete a resource: it no longer serves. `Purge` then removes it.
    Delete {
        id: ResourceId,
    },
    /// Removes some of what a deleted resource has, at last itself.
    Purge {
        id: ResourceId,
    },
    AddPassword {
        owner: ResourceId,
        password: Password,
    },
    RemovePassword {
        owner: ResourceId,
        password: ResourceId,
    },
    AddCertificate {
        owner: ResourceId,
        certificate: Certificate,
    },
    RemoveCertificate {
        owner: ResourceId,
        fingerprint: Fingerprint,
    },
    AddExport {
        registry: ResourceId,
        export: Export,
    },
    RemoveExport {
        registry: ResourceId,
        export: ResourceId,
    },
    /// One more token of the API.
    AddToken(Box<Token>),
    /// One token less; those that it made end with it.
    RemoveToken {
        token: ResourceId,
    },
    /// One more service account.
    AddServiceAccount(Box<ServiceAccount>),
    /// One service account less; its tokens end with it.
    RemoveServiceAccount {
        account: ResourceId,
    },
    /// As [`Self::Create`], with texts of its certificates. It and the next one are edits of level 5.
    CreateWithTexts {
        resource: Box<Resource>,
        texts: Vec<CertificateText>,
    },
    /// As [`Self::AddCertificate`], with its text.
    AddCertificateWithText {
        owner: ResourceId,
        certificate: Certificate,
        text: Arc<str>,
    },
    /// An edit of level 7, as the next one.
    Integration(Box<IntegrationEdit>),
    Access(Box<AccessEdit>),
    /// From feature level 8 on. Stale if the node would apply an outdated copy.
    ReportFile(Box<FileReport>),
    /// From feature level 9 on.
    Stream(Box<StreamEdit>),
    /// An access edit that is refused unless its object still has this digest. It needs feature level 11.
    AccessIfUnchanged(Box<AccessEdit>, u64),
    /// An integration edit that is refused unless its object still has this digest. It needs feature level 11.
    IntegrationIfUnchanged(Box<IntegrationEdit>, u64),
}

/// Whose connections a change ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RevokedAccess {
    /// Those that used this credential of this principal.
    Credential(Principal, Credential),
    /// Those of this principal.
    Principal(Principal),
    /// Those of this space.
    Space(SpaceId),
    /// Those of this space, or of one actor there, whose issued credential is no longer valid. The others get their current rules.
    Recheck(SpaceId, Option<Actor>),
}

impl RevokedAccess {
    /// Whether it ends a connection of this principal that used this credential, whatever the catalog says.
    pub fn covers(&self, principal: &Principal, credential: Credential) -> bool {
        match self {
            Self::Credential(whose, which) => whose == principal && *which == credential,
            Self::Principal(whose) => whose == principal,
            Self::Space(space) => *space == principal.space,
            Self::Recheck(..) => false,
        }
    }
}

/// IDs, times and lengths of one part, rounded up.
const PART: usize = 96;

impl Change {
    /// How many bytes it holds and takes in an entry, near enough for bounds.
    pub fn bytes(&self) -> usize {
        let operation = self.operation.as_ref().map_or(0, |op| {
            let key = op.key.as_ref().map_or(0, |key| key.len());
            let text = op.created_by.len() + op.description.len() + key;
            2 * PART + text + op.metadata.len() + op.response.len()
        });
        PART + operation + self.edit.bytes()
    }
}

impl Edit {
    /// Adds texts of the certificates that it adds.
    #[must_use]
    pub fn with_texts(self, mut texts: Vec<CertificateText>) -> Self {
        match self {
            Self::Create(resource) if !texts.is_empty() => {
                Self::CreateWithTexts { resource, texts }
            }
            Self::AddCertificate { owner, certificate } => match texts.pop() {
                Some(CertificateText { text, .. }) => Self::AddCertificateWithText {
                    owner,
                    certificate,
                    text,
                },
                None => Self::AddCertificate { owner, certificate },
            },
            other => other,
        }
    }

    /// The same without texts of certificates, for whoever asks what was to be changed.
    pub fn without_texts(&self) -> Cow<'_, Self> {
        match self {
            Self::CreateWithTexts { resource, .. } => Cow::Owned(Self::Create(resource.clone())),
            Self::AddCertificateWithText {
                owner, certificate, ..
            } => Cow::Owned(Self::AddCertificate {
                owner: *owner,
                certificate: certificate.clone(),
            }),
            other => Cow::Borrowed(other),
        }
    }

    /// Whether it adds something. Other settings take the place of those before them.
    pub fn grows(&self) -> bool {
        match self {
            Self::Update { .. } => false,
            Self::Integration(edit) | Self::IntegrationIfUnchanged(edit, _) => edit.grows(),
            Self::Access(edit) | Self::AccessIfUnchanged(edit, _) => edit.grows(),
            Self::Stream(edit) => edit.grows(),
            _ => self.bytes() > 0,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Create(resource) => resource.bytes(),
            Self::CreateWithTexts { resource, texts } => {
                let texts = texts.iter().map(|one| PART + one.text.len());
                resource.bytes() + texts.sum::<usize>()
            }
            Self::Update { settings, .. } => settings.bytes(),
            Self::AddPassword { password, .. } => PART + password.phc.len(),
            Self::AddCertificate { certificate, .. } => PART + certificate.der.len(),
            Self::AddCertificateWithText {
                certificate, text, ..
            } => PART + certificate.der.len() + text.len(),
            Self::AddExport { export, .. } => export.bytes(),
            Self::Integration(edit) | Self::IntegrationIfUnchanged(edit, _) => PART + edit.bytes(),
            Self::Access(edit) | Self::AccessIfUnchanged(edit, _) => PART + edit.bytes(),
            Self::Stream(edit) => PART + edit.bytes(),
            Self::AddToken(token) => PART + token.name.len(),
            Self::AddServiceAccount(account) => {
                PART + account.name.len() + account.public_key.len()
            }
            Self::SetDisabled { .. }
            | Self::ReportFile(_)
            | Self::Delete { .. }
            | Self::Purge { .. }
            | Self::RemovePassword { .. }
            | Self::RemoveCertificate { .. }
            | Self::RemoveExport { .. }
            | Self::RemoveToken { .. }
            | Self::RemoveServiceAccount { .. } => 0,
        }
    }
}

impl Resource {
    fn bytes(&self) -> usize {
        let passwords = self.passwords.iter().map(|p| PART + p.phc.len());
        let certificates = self.certificates.iter().map(|c| PART + c.der.len());
        let exports = self.exports.iter().map(Export::bytes);
        PART + self.settings.bytes()
            + passwords.sum::<usize>()
            + certificates.sum::<usize>()
            + exports.sum::<usize>()
    }
}

impl Settings {
    fn bytes(&self) -> usize {
        let labels = self
            .labels
            .iter()
            .map(|(key, value)| key.len() + value.len() + 4);
        let aliases = self
            .aliases
            .iter()
            .map(|a| a.alias.len() + a.prefix.len() + 4);
        let log = if self.log.is_some() { PART } else { 0 };
        self.name.len()
            + self.description.len()
            + log
            + labels.sum::<usize>()
            + aliases.sum::<usize>()
    }
}

impl Export {
    fn bytes(&self) -> usize {
        PART + self.name.len()
            + self.filter.len()
            + self.database.len()
            + self.stream.len()
            + self.service_account.len()
    }
}
