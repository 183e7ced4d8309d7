//! How many pods a StatefulSet has, in the words of Kubernetes.

use serde::Deserialize;

use super::Error;

/// The pods of a StatefulSet; their ordinals begin with 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCount {
    /// How many pods there are to be: `spec.replicas`.
    pub wanted: u32,
    /// `status.replicas`; those count too that are being ended.
    pub present: u32,
    /// Whether the StatefulSet itself is being deleted.
    pub is_deleted: bool,
}

#[derive(Deserialize)]
struct StatefulSet {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    deletion_timestamp: Option<String>,
}

#[derive(Deserialize)]
struct Spec {
    replicas: u32,
    #[serde(default)]
    ordinals: Ordinals,
}

#[derive(Default, Deserialize)]
struct Ordinals {
    #[serde(default)]
    start: u32,
}

#[derive(Default, Deserialize)]
struct Status {
    #[serde(default)]
    replicas: u32,
}

impl PodCount {
    /// Reads it from a StatefulSet in JSON.
    pub(super) fn parse(json: &[u8]) -> Result<Self, Error> {
        let set: StatefulSet = serde_json::from_slice(json).map_err(Error::Malformed)?;
        if set.spec.ordinals.start != 0 {
            return Err(Error::Ordinals(set.spec.ordinals.start));
        }
        Ok(Self {
            wanted: set.spec.replicas,
            present: set.status.replicas,
            is_deleted: set.metadata.deletion_timestamp.is_some(),
        })
    }

    /// Whether the pod of this ordinal is one too many. With 0 replicas and with a deleted StatefulSet none is: the whole
    /// cluster stops, and is to go on with its volumes later.
    pub fn has_too_many(&self, ordinal: u32) -> bool {
        !self.is_deleted && self.wanted > 0 && ordinal >= self.wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_one_too_many_only_while_others_are_to_stay() {
        let count = |wanted, is_deleted| PodCount {
            wanted,
            present: 5,
            is_deleted,
        };
        assert!(count(3, false).has_too_many(3) && count(3, false).has_too_many(4));
        assert!(!count(3, false).has_too_many(2));
        assert!(!count(0, false).has_too_many(0) && !count(0, false).has_too_many(4));
        assert!(!count(3, true).has_too_many(4));
    }

    #[test]
    fn what_is_no_stateful_set_is_refused() {
        let parse = |text: &str| PodCount::parse(text.as_bytes());
        let whole =
            r#"{"metadata": {"name": "m"}, "spec": {"replicas": 3}, "status": {"replicas": 5}}"#;
        let found = parse(whole).unwrap();
        assert_eq!(
            (found.wanted, found.present, found.is_deleted),
            (3, 5, false)
        );
        let going = r#"{"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "spec": {"replicas": 1}}"#;
        let found = parse(going).unwrap();
        assert_eq!(
            (found.wanted, found.present, found.is_deleted),
            (1, 0, true)
        );
        for wrong in [
            "",
            "{}",
            "[]",
            r#"{"metadata": {}, "spec": {}}"#,
            r#"{"metadata": {}, "spec": {"replicas": -1}}"#,
        ] {
            assert!(matches!(parse(wrong), Err(Error::Malformed(_))), "{wrong}");
        }
    }

    #[test]
    fn ordinals_have_to_begin_with_0() {
        let parse = |ordinals: &str| {
            let set = format!(
                r#"{{"metadata": {{}}, "spec": {{"replicas": 3, "ordinals": {ordinals}}}}}"#
            );
            PodCount::parse(set.as_bytes())
        };
        assert!(parse("{}").is_ok() && parse(r#"{"start": 0}"#).is_ok());
        let refused = parse(r#"{"start": 1}"#).unwrap_err().to_string();
        assert!(refused.contains("spec.ordinals.start is 1"), "{refused}");
    }
}
