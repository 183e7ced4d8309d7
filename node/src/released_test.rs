//! Public items of 0.3.0 that only programs outside this repository use.

use mainstay_core::state::integrations::IntegrationRecord;
use mainstay_targets::Unpublishable;
use metrics_exporter_prometheus::PrometheusBuilder;

#[test]
fn unpublishable_is_an_error() {
    let error: Box<dyn std::error::Error> = Box::new(Unpublishable);
    assert!(error.to_string().contains("cannot be published"));
}

#[test]
fn missing_sets_the_gauge_of_missing_chunks() {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        crate::storage::spools::metrics::missing(5);
        crate::storage::spools::metrics::missing(3);
    });
    let rendered = recorder.handle().render();
    assert!(rendered.contains("mainstay_spool_chunks_missing 3\n"));
}

#[test]
fn an_integration_record_is_serialized_with_the_fields_of_0_3_0() {
    let record = IntegrationRecord {
        client_id: "pump",
        topic: "a/b",
        ..IntegrationRecord::default()
    };
    let json = serde_json::to_string(&record).unwrap();
    assert_eq!(
        serde_json::from_str::<IntegrationRecord<'_>>(&json).unwrap(),
        record
    );
    assert!(!json.contains("username") && !json.contains("body"));
}
