//! What modules want to know of the configuration, each in its own terms.

use std::{error, fs, os::unix::fs::DirBuilderExt, path::Path, sync::Arc, time::Duration};

use mainstay_core::{
    limits,
    shard::Rates,
    state::{
        persistent_sessions::WINDOW, replica::SpaceLimits, retained::RetainedLimits,
        spools::SpoolLimits,
    },
};
use mainstay_server::{
    cluster::{
        raft::{MemoryLimit, MinFree, PodSeeds, Settings},
        transport::{Credentials, Endpoint, Identity},
    },
    config::{Config, Finalize},
    mqtt::shards,
    runtime::cgroup::MemoryCgroup,
};

use crate::commands::{authority, serve::Error};

/// Certificates of a node's own that end within this time are made anew when it starts.
const RENEW_BEFORE: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The node's identity among its peers; a node that is a cluster of its own makes itself one that nobody else
/// trusts.
pub(super) fn credentials(config: &Config, data: &Path, name: &str) -> Result<Credentials, Error> {
    let identity = if let Some(cluster) = &config.cluster {
        Identity {
            ca_file: cluster.ca_file.clone(),
            certificate_file: cluster.certificate_file.clone(),
            key_file: cluster.key_file.clone(),
            domain: config.kubernetes.domain.clone(),
        }
    } else {
        own_identity(&data.join("identity"), name)?
    };
    identity.load(name).map_err(Error::Identity)
}

/// The identity of a node that is a cluster of its own. Clients may trust its CA, so files that can be used stay as they
/// are; of the others only these four are made anew.
fn own_identity(folder: &Path, name: &str) -> Result<Identity, Error> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder);
    made.map_err(|source| Error::Data {
        path: folder.to_owned(),
        source,
    })?;
    let identity = Identity {
        ca_file: folder.join("ca.crt"),
        certificate_file: folder.join("tls.crt"),
        key_file: folder.join("tls.key"),
        domain: None,
    };
    if identity.is_good_for(name, RENEW_BEFORE) {
        return Ok(identity);
    }
    let issue = |authority: authority::Authority| {
        let issued = authority.issue(&[name.to_owned()], &[], Default::default())?;
        issued.write(folder, "tls")
    };
    let by_present = authority::Authority::open_or_make(folder, Default::default()).and_then(issue);
    if by_present.is_err() || !identity.is_good_for(name, RENEW_BEFORE) {
        let reason = by_present.err();
        let reason = reason.as_ref().map(|error| error as &dyn error::Error);
        tracing::warn!(
            folder = %folder.display(),
            reason,
            "this node's CA is unusable or expires soon; generating a new one, which clients must then trust"
        );
        authority::Authority::make(folder, Default::default())
            .and_then(issue)
            .map_err(Error::Certificates)?;
    }
    Ok(identity)
}

pub(super) fn settings(config: &Config, data: &Path) -> Settings {
    let min_free = MinFree {
        bytes: config.limits.min_free_disk_bytes,
        percent: config.limits.min_free_disk_percent,
    };
    let memory = MemoryCgroup::of_process().map(|cgroup| MemoryLimit {
        cgroup,
        queue_memory: config.limits.queue_memory_bytes as u64,
    });
    let Some(cluster) = &config.cluster else {
        return Settings {
            min_free,
            memory,
            timing_scale: config.timing.scale,
            ..Settings::new(data.to_owned(), String::new())
        };
    };
    let seeds = cluster.seeds.iter().map(|seed| Endpoint {
        name: seed.name.clone(),
        address: seed.address.clone(),
    });
    Settings {
        seeds: seeds.collect(),
        pods: PodSeeds::new(&config.kubernetes).map(Arc::new),
        max_voters: cluster.max_voters,
        data_groups: cluster.data_groups,
        forget_after: Duration::from_secs(cluster.forget_after_seconds),
        min_free,
        memory,
        timing_scale: config.timing.scale,
        zone: cluster.zone.clone(),
        raised_by_operator: cluster.finalize == Finalize::Manual,
        ..Settings::new(
            data.to_owned(),
            cluster.advertise.clone().unwrap_or_default(),
        )
    }
}

pub(super) fn quota_rates(config: &Config) -> shards::QuotaRates {
    let limits = &config.limits;
    let rates = |messages, bytes| Rates { messages, bytes };
    shards::QuotaRates {
        device: rates(
            limits.device_messages_per_second,
            limits.device_bytes_per_second,
        ),
        space: rates(
            limits.space_messages_per_second,
            limits.space_bytes_per_second,
        ),
    }
}

pub(super) fn space_limits(config: &Config) -> SpaceLimits {
    SpaceLimits {
        retained: RetainedLimits {
            bytes: config.limits.space_retained_bytes,
            topics: config.limits.space_retained_topics,
        },
        device_sessions: config.limits.device_sessions,
    }
}

pub(super) fn spool_limits(config: &Config) -> SpoolLimits {
    let or_unset = |bytes: Option<u64>| bytes.unwrap_or(SpoolLimits::UNSET);
    SpoolLimits {
        spool_bytes: or_unset(config.limits.spool_bytes),
        space_bytes: or_unset(config.limits.space_spool_bytes),
        cluster_bytes: or_unset(config.limits.cluster_spool_bytes),
    }
}

/// A queue never drops what may have been sent already. So it needs room for that and for newer messages, or it would drop
/// the newest: a smaller limit, which earlier releases took, is raised.
fn queue_bytes(config: &Config) -> u64 {
    let asked = config.limits.session_queue_bytes;
    let least = 2 * WINDOW * config.limits.max_payload() as u64;
    if asked < least {
        tracing::warn!(
            asked,
            least,
            "raising limits.session_queue_bytes: a queue must hold 256 payloads (limits.max_payload_bytes)"
        );
    }
    asked.max(least)
}

pub(super) fn core_limits(config: &Config) -> limits::Limits {
    let queue_bytes = queue_bytes(config);
    limits::Limits {
        max_payload: config.limits.max_payload(),
        broker_max_payload: Some(config.limits.broker_max_payload()),
        backend_send_window: Some(config.limits.backend_send_window()),
        is_backend_window_explicit: config.limits.send_window.is_some(),
        max_keep_alive: Some(config.limits.max_keep_alive_seconds).filter(|seconds| *seconds > 0),
        max_subscriptions: config.limits.session_subscriptions,
        user_subscriptions: Some(config.limits.max_user_subscriptions()),
        unread_bytes: config.limits.unread_bytes,
        session_expiry: Duration::from_secs(config.limits.session_expiry_seconds.into()),
        queue_messages: config.limits.session_queue_messages,
        queue_bytes,
        space_sessions: config.limits.space_sessions,
        space_queue_bytes: config.limits.space_queue_bytes.max(queue_bytes),
        ..limits::Limits::default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use tempfile::TempDir;

    const OWN: [&str; 4] = ["ca.crt", "ca.key", "tls.crt", "tls.key"];

    fn config(limits: &str) -> Config {
        let text = format!("[node]\ndata = \"d\"\n[limits]\n{limits}");
        mainstay_server::config::parse("t", &text, &BTreeMap::new(), &[]).unwrap()
    }

    fn limits(section: &str) -> limits::Limits {
        core_limits(&config(section))
    }

    #[test]
    fn spool_limits_are_set_one_by_one() {
        let expected = SpoolLimits {
            spool_bytes: SpoolLimits::UNSET,
            space_bytes: SpoolLimits::UNSET,
            cluster_bytes: 1 << 20,
        };
        let small_disk = config("cluster_spool_bytes = 1048576");
        assert_eq!(spool_limits(&small_disk), expected);
    }

    #[test]
    fn the_larger_default_payload_of_brokers_leaves_the_queue_limits_alone() {
        const MIB: usize = 1024 * 1024;
        for (section, registry, broker, queue) in [
            ("", MIB / 4, MIB, 64),
            ("session_queue_bytes = 4194304", MIB / 4, MIB, 64),
            ("max_payload_bytes = 262144", MIB / 4, MIB / 4, 64),
            ("max_payload_bytes = 1048576", MIB, MIB, 256),
        ] {
            let found = limits(section);
            assert_eq!(found.max_payload, registry, "{section}");
            assert_eq!(found.broker_max_payload, Some(broker), "{section}");
            assert_eq!(found.queue_bytes, queue << 20, "{section}");
            assert_eq!(found.space_queue_bytes, 1 << 30, "{section}");
        }
    }

    fn start(folder: &Path) -> BTreeMap<String, Vec<u8>> {
        let identity = own_identity(folder, "node").unwrap();
        identity.load("node").unwrap();
        assert!(identity.is_good_for("node", RENEW_BEFORE));
        let files = fs::read_dir(folder).unwrap().map(Result::unwrap);
        let files = files.map(|file| {
            let name = file.file_name().into_string().unwrap();
            (name, fs::read(file.path()).unwrap())
        });
        files.collect()
    }

    /// The names of the files that differ.
    fn changed(
        before: &BTreeMap<String, Vec<u8>>,
        after: &BTreeMap<String, Vec<u8>>,
    ) -> Vec<String> {
        assert_eq!(before.len(), after.len());
        let differ = after.iter().filter(|(name, text)| before[*name] != **text);
        differ.map(|(name, _)| name.clone()).collect()
    }

    #[test]
    fn what_a_node_has_in_its_identity_folder_stays() {
        let folder = TempDir::new().unwrap();
        let folder = folder.path().join("identity");
        // As release 0.1.0 left it, with a file of somebody else.
        fs::create_dir(&folder).unwrap();
        let authority = authority::Authority::open_or_make(&folder, Default::default()).unwrap();
        let issued = authority
            .issue(&["node".to_owned()], &[], Default::default())
            .unwrap();
        issued.write(&folder, "tls").unwrap();
        fs::write(folder.join("notes"), "of somebody else").unwrap();
        let read = |name| fs::read(folder.join(name)).unwrap();
        let before = OWN.map(read);
        let kept = start(&folder);
        assert_eq!(OWN.map(read), before);
        assert_eq!(kept["notes"], b"of somebody else");

        // A certificate that cannot be used is made anew by the same CA.
        for damaged in ["tls.crt", "tls.key"] {
            fs::write(folder.join(damaged), "").unwrap();
            assert_eq!(changed(&kept, &start(&folder)), ["tls.crt", "tls.key"]);
        }
        fs::remove_file(folder.join("tls.crt")).unwrap();
        assert_eq!(changed(&kept, &start(&folder)), ["tls.crt", "tls.key"]);
        // Without its key the CA does as long as the certificate does.
        let before = start(&folder);
        fs::write(folder.join("ca.key"), "").unwrap();
        assert_eq!(changed(&before, &start(&folder)), ["ca.key"]);
        fs::write(folder.join("tls.key"), "").unwrap();
        assert_eq!(changed(&before, &start(&folder)), OWN);
        let before = start(&folder);
        fs::write(folder.join("ca.crt"), [0xff]).unwrap();
        assert_eq!(changed(&before, &start(&folder)), OWN);
    }

    #[test]
    fn a_certificate_that_ends_soon_is_made_anew() {
        let folder = TempDir::new().unwrap();
        let own = folder.path().join("identity");
        let before = start(&own);
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["node".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let expired = params.self_signed(&key).unwrap().pem();
        fs::write(own.join("ca.crt"), &expired).unwrap();
        fs::write(own.join("tls.crt"), &expired).unwrap();
        fs::write(own.join("tls.key"), key.serialize_pem()).unwrap();
        assert_eq!(changed(&before, &start(&own)), OWN);
    }
}
