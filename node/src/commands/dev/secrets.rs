//! What `dev` makes once and keeps: IDs, passwords, the API token, the shape of the cluster.

use std::{
    io::{self, Write},
    path::Path,
};

use mainstay_api::apply::DEMO_USER_DESCRIPTION;
use mainstay_core::{
    ids::ResourceId,
    state::catalog::{PARTITIONED, SPOOLS_LABEL},
};
use mainstay_files::atomic::{self, AtomicFile, Durability};
use mainstay_server::runtime::random;
use serde::{Deserialize, Serialize};

pub(super) const USER: &str = "demo";

/// The second 0600 file of a `dev` folder, `secrets.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Secrets {
    /// How many nodes the folder is for.
    pub(super) nodes: u16,
    #[serde(default)]
    pub(super) data_groups: u16,
    /// The first port; absent: one node with the usual ports.
    pub(super) port_base: Option<u16>,
    pub(super) api_token: String,
    pub(super) folder_id: ResourceId,
    pub(super) registry: Account,
    pub(super) device: Account,
    pub(super) broker: Account,
    /// Of the broker's user [`USER`], which only a temporary cluster has: it takes the default route, and scripts that keep
    /// their directory expect that to be free.
    #[serde(skip)]
    pub(super) user_password: Option<String>,
}

/// A resource with a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) id: ResourceId,
    pub(super) name: String,
    pub(super) password: String,
}

impl Secrets {
    pub(super) fn make(nodes: u16, port_base: Option<u16>) -> io::Result<Self> {
        Ok(Self {
            nodes,
            data_groups: 0,
            port_base,
            api_token: format!("mainstay_{}", random::text(40)?),
            folder_id: random::resource_id()?,
            registry: Account::make("demo")?,
            device: Account::make("device-1")?,
            broker: Account::make("demo-broker")?,
            user_password: None,
        })
    }

    pub(super) fn add_user(&mut self) -> io::Result<()> {
        self.user_password = Some(Account::make(USER)?.password);
        Ok(())
    }

    /// The file that `node seed` takes.
    pub(super) fn seed(&self) -> String {
        let Self {
            folder_id,
            registry,
            device,
            broker,
            ..
        } = self;
        let user = self.user_password.as_ref().map_or_else(String::new, |password| {
            format!(
                "\n[[broker.route]]\n\n[[broker.user]]\nname = \"{USER}\"\npassword = \"{password}\"\n\
                 description = \"{DEMO_USER_DESCRIPTION}\"\n"
            )
        });
        let labels = match self.data_groups {
            0 => String::new(),
            _ => format!("labels = {{ {SPOOLS_LABEL} = \"{PARTITIONED}\" }}\n"),
        };
        format!(
            "folder = \"{folder_id}\"\n\n\
             [[registry]]\nid = \"{}\"\nname = \"{}\"\npassword = \"{}\"\n{labels}\n\
             [[registry.device]]\nid = \"{}\"\nname = \"{}\"\npassword = \"{}\"\n\n\
             [[broker]]\nid = \"{}\"\nname = \"{}\"\npassword = \"{}\"\n{labels}{user}",
            registry.id,
            registry.name,
            registry.password,
            device.id,
            device.name,
            device.password,
            broker.id,
            broker.name,
            broker.password,
        )
    }
}

impl Account {
    fn make(name: &str) -> io::Result<Self> {
        // Letters of both cases and digits: three of the four classes that the service asks for.
        Ok(Self {
            id: random::resource_id()?,
            name: name.to_owned(),
            password: format!("Dev1{}", random::text(20)?),
        })
    }
}

/// Writes a file that only its owner reads.
pub(super) fn write_secret_file(path: &Path, text: &str) -> io::Result<()> {
    // Several processes may start in one directory at once.
    let temporary = path.with_extension(format!("tmp{}", std::process::id()));
    let mut file = AtomicFile::create_via(path, &temporary, atomic::PRIVATE)?;
    file.write_all(text.as_bytes())?;
    file.commit(Durability::Synced).map(drop)
}
