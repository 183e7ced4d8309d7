//! `mainstay cluster invite`: the certificate with which a new node proves itself, and what its configuration needs.

use std::path::{Path, PathBuf};

use mainstay_client::output::Printer;
use mainstay_proto::mainstay::v1::ClusterStatus;
use mainstay_server::config;

use super::Failure;
use crate::commands::authority::{self, Authority};

/// What `mainstay cluster invite` is given.
#[derive(Debug, clap::Args)]
pub(super) struct Invitation {
    /// Name of the new node (node.name in its configuration).
    name: String,
    /// Private key of the peer CA; ca.crt must be in the same directory.
    #[arg(long, value_name = "FILE")]
    ca_key: PathBuf,
    /// Directory to create for the certificate (default: the node name).
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Data directory of a member on this machine, used to fill in the members' addresses.
    #[arg(long)]
    pub(super) data: Option<PathBuf>,
}

/// Makes the files, and prints the configuration. `status` is that of the cluster, if a member is here.
pub(super) fn run(
    invitation: &Invitation,
    status: Option<&ClusterStatus>,
    printer: &Printer,
) -> Result<(), Failure> {
    let name = &invitation.name;
    config::check_node_name(name)?;
    if let Some(known) =
        status.and_then(|status| status.members.iter().find(|one| one.name == *name))
    {
        return Err(Failure::Invitation(format!(
            "{name} is a member already ({}); node names must be unique. If it has failed, remove it first: mainstay cluster remove {name}",
            known.state
        )));
    }
    let knows_nobody =
        |status: &ClusterStatus| status.members.iter().all(|one| one.address.is_empty());
    if status.is_some_and(knows_nobody) {
        return Err(Failure::Invitation(
            "the node does not know the members' addresses yet; try again in a few seconds"
                .to_owned(),
        ));
    }
    let folder = invitation.ca_key.parent().unwrap_or(Path::new("."));
    let is_expected = invitation
        .ca_key
        .file_name()
        .is_some_and(|file| file == "ca.key");
    if !is_expected || !invitation.ca_key.exists() || !folder.join("ca.crt").exists() {
        return Err(Failure::Invitation(format!(
            "{} must be the file ca.key of the peer CA, with ca.crt beside it, as `mainstay config certs` writes them to the directory peer",
            invitation.ca_key.display()
        )));
    }
    let out = invitation
        .out
        .clone()
        .unwrap_or_else(|| PathBuf::from(name));
    if out.exists() {
        return Err(Failure::Invitation(format!(
            "{} exists already; specify another directory with --out",
            out.display()
        )));
    }
    let authority = Authority::open_or_make(folder, Default::default())?;
    let issued = authority.issue(std::slice::from_ref(name), &[], Default::default())?;
    if !issued.is_trusted_by(&authority) {
        return Err(Failure::Invitation(format!(
            "{} does not belong to a CA created by `mainstay config certs`, so the nodes would refuse a certificate from this command. Issue one for {name} with the program that created the CA",
            invitation.ca_key.display()
        )));
    }
    let made = std::fs::create_dir_all(&out)
        .and_then(|()| std::fs::write(out.join("ca.crt"), authority.certificate()));
    made.map_err(|source| authority::Error::File {
        path: out.clone(),
        source,
    })?;
    issued.write(&out, "tls")?;
    let seeds = match status {
        Some(status) => status
            .members
            .iter()
            .filter(|member| !member.address.is_empty())
            .map(|member| format!("\"{}={}\"", member.name, member.address))
            .collect::<Vec<_>>()
            .join(", "),
        None => "\"NAME=HOST:7400\"".to_owned(),
    };
    let members = match status {
        Some(_) => "the members",
        None => "name and address of one member or more",
    };
    let text = format!(
        "wrote ca.crt, tls.crt and tls.key to {folder}\n\
         Copy the directory to the new node, as /etc/mainstay/certs/peer, and put this into its configuration:\n\n\
         [cluster]\n\
         listen = [\"[::]:7400\"]\n\
         advertise = \"{name}:7400\"  # where the other nodes reach it\n\
         seeds = [{seeds}]  # {members}\n\
         ca_file = \"/etc/mainstay/certs/peer/ca.crt\"\n\
         certificate_file = \"/etc/mainstay/certs/peer/tls.crt\"\n\
         key_file = \"/etc/mainstay/certs/peer/tls.key\"\n\n\
         Start it with an empty data directory and the name {name}. It joins the cluster, and gets all data.\n",
        folder = out.display()
    );
    Ok(printer.raw(text.as_bytes())?)
}
