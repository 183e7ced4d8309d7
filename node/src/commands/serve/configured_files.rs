//! Looks at the certificates and keys that a configuration names, before any part of the node uses them.
//!
//! Called by `config check`, which may run on another machine and only warns of files that it cannot read, and by `run`,
//! which refuses to start without them.

use std::{path::Path, time::Duration};

use mainstay_files::pem;
use mainstay_server::{
    cluster::transport::Identity,
    config::{Cluster, Config},
    runtime::{
        causes::WithCauses,
        tasks::clock,
        tls::{CertificateFiles, ConfigError},
    },
};

/// What is wrong with a file, in sentences that begin with its key.
#[derive(Debug, Default)]
pub(crate) struct FileProblems {
    /// Files that cannot be read here.
    pub unreadable: Vec<String>,
    /// Files that no node can use.
    pub unusable: Vec<String>,
    /// Files that a node uses, though others may refuse them.
    pub doubtful: Vec<String>,
}

impl FileProblems {
    /// Reads all files that the configuration names.
    pub(crate) fn of(config: &Config) -> Self {
        let mut found = Self::default();
        for (name, listener) in config.listeners.all() {
            let key = format!("listeners.{name}");
            if let (Some(certificate), Some(private)) =
                (&listener.certificate_file, &listener.key_file)
            {
                found.look_at_pair(&key, certificate, private);
            }
            for one in &listener.certificates {
                let key = format!("{key}.certificates");
                found.look_at_pair(&key, &one.certificate_file, &one.key_file);
            }
        }
        if let Some(api) = &config.api {
            found.look_at_pair("api", &api.certificate_file, &api.key_file);
        }
        if let Some(path) = config.oidc.as_ref().and_then(|oidc| oidc.ca_file.as_ref())
            && let Err(error) = pem::certificates_of_file(path)
        {
            let text = format!(
                "oidc.ca_file: cannot read certificates from {}: {error}",
                path.display()
            );
            found.add(Some(&error), text);
        }
        if let Some(cluster) = &config.cluster {
            let domain = config.kubernetes.domain.clone();
            found.look_at_identity(cluster, config.node.name.as_deref(), domain);
        }
        found
    }

    /// Whether certificate and key can be used together.
    fn look_at_pair(&mut self, section: &str, certificate: &Path, key: &Path) -> bool {
        let files = CertificateFiles {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            names: Vec::new(),
        };
        let error = match files.check() {
            Ok(end) => {
                let now = clock::wall().0 / 1_000_000_000;
                if end.is_some_and(|end| end < now) {
                    let path = certificate.display();
                    let text =
                        format!("{section}.certificate_file: a certificate in {path} has expired");
                    self.doubtful.push(text);
                }
                return true;
            }
            Err(error) => error,
        };
        let (key, source) = match &error {
            ConfigError::Certificate { source, .. } => ("certificate_file", Some(source)),
            ConfigError::Key { source, .. } => ("key_file", Some(source)),
            ConfigError::Unreadable { .. } => ("certificate_file", None),
            _ => ("key_file", None),
        };
        self.add(source, format!("{section}.{key}: {}", WithCauses(&error)));
        false
    }

    /// Looks at the files for connections between nodes.
    fn look_at_identity(&mut self, cluster: &Cluster, name: Option<&str>, domain: Option<String>) {
        let is_pair = self.look_at_pair("cluster", &cluster.certificate_file, &cluster.key_file);
        if let Err(error) = pem::certificates_of_file(&cluster.ca_file) {
            let path = cluster.ca_file.display();
            let text = format!("cluster.ca_file: cannot read certificates from {path}: {error}");
            return self.add(Some(&error), text);
        }
        let Some(name) = name.filter(|_| is_pair) else {
            return;
        };
        let identity = Identity {
            ca_file: cluster.ca_file.clone(),
            certificate_file: cluster.certificate_file.clone(),
            key_file: cluster.key_file.clone(),
            domain,
        };
        if let Err(error) = identity.load(name) {
            let text = format!("cluster.certificate_file: {}", WithCauses(&error));
            self.unusable.push(text);
        } else if !identity.is_good_for(name, Duration::ZERO) {
            self.doubtful.push(format!(
                "cluster.certificate_file: other nodes may refuse {}: it has expired, or is not signed by a CA in {}",
                cluster.certificate_file.display(),
                cluster.ca_file.display()
            ));
        }
    }

    fn add(&mut self, source: Option<&pem::Error>, text: String) {
        if let Some(pem::Error::Read(_)) = source {
            self.unreadable.push(text);
        } else {
            self.unusable.push(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs};

    use tempfile::TempDir;

    use super::*;
    use crate::commands::authority::Authority;
    use mainstay_server::config::{self, parse};

    /// A configuration with TLS, API and cluster, all of whose files lie in one folder.
    fn config(folder: &TempDir) -> config::Config {
        let path = folder.path().display();
        let pair = |name: &str| {
            format!("certificate_file = \"{path}/{name}.crt\"\nkey_file = \"{path}/{name}.key\"\n")
        };
        let (server, peer) = (pair("server"), pair("peer"));
        let text = format!(
            "[node]\nname = \"n0\"\ndata = \"d\"\n[listeners.mqtts]\naddresses = [\"127.0.0.1:1\"]\n{server}\
             [[listeners.mqtts.certificates]]\n{server}[api]\n{server}\
             [cluster]\nlisten = [\"127.0.0.1:2\"]\nseeds = [\"n0=a:2\"]\nca_file = \"{path}/ca.crt\"\n{peer}"
        );
        parse("t", &text, &BTreeMap::new(), &[]).unwrap()
    }

    #[test]
    fn files_that_do_not_belong_together_are_found_and_missing_ones_told_apart() {
        let folder = TempDir::new().unwrap();
        let config = config(&folder);
        let missing = FileProblems::of(&config);
        assert_eq!(missing.unreadable.len(), 5, "{missing:?}");
        assert_eq!(missing.unusable.len(), 0, "{missing:?}");

        let ca = Authority::open_or_make(folder.path(), Default::default()).unwrap();
        let issue = |name: &str| {
            ca.issue(&[name.to_owned()], &[], Default::default())
                .unwrap()
        };
        issue("localhost").write(folder.path(), "server").unwrap();
        issue("n0").write(folder.path(), "peer").unwrap();
        let good = FileProblems::of(&config);
        assert_eq!(
            format!("{good:?}"),
            format!("{:?}", FileProblems::default())
        );

        let found = |file: &str, text: &str| {
            let path = folder.path().join(file);
            let before = fs::read(&path).unwrap();
            fs::write(&path, text).unwrap();
            let found = FileProblems::of(&config);
            fs::write(&path, before).unwrap();
            assert_eq!(found.unreadable.len(), 0, "{found:?}");
            (found.unusable, found.doubtful)
        };
        let other = issue("n0");
        let (unusable, _) = found("server.key", &other.key);
        assert_eq!(unusable.len(), 3, "{unusable:?}");
        let (unusable, _) = found("peer.key", &other.key);
        let told = [
            "cluster.key_file",
            "peer.key does not match the certificate in",
        ];
        assert!(
            told.iter().all(|part| unusable[0].contains(part)),
            "{unusable:?}"
        );
        let (unusable, _) = found("ca.crt", "no certificate");
        assert!(unusable[0].starts_with("cluster.ca_file: "), "{unusable:?}");

        // Of another CA, of another node, and expired.
        let elsewhere = TempDir::new().unwrap();
        let stranger = Authority::open_or_make(elsewhere.path(), Default::default()).unwrap();
        let (unusable, doubtful) = found("ca.crt", stranger.certificate());
        assert_eq!(unusable.len(), 0, "{unusable:?}");
        assert!(
            doubtful[0].contains("is not signed by a CA in"),
            "{doubtful:?}"
        );
        issue("n7").write(folder.path(), "peer").unwrap();
        let named = FileProblems::of(&config).unusable;
        assert!(named[0].contains("does not name node \"n0\""), "{named:?}");
    }
}
