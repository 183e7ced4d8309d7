//! What any member can ask of this node's process: statistics, log filter and drain.

use mainstay_proto::{
    internal::v1::{LogFilterRequest, LogFilterResponse, SetDrainRequest, SetDrainResponse},
    mainstay::v1::NodeStatistics,
};
use tonic::Status;

use crate::runtime::logging::{self, Filter};

/// The process of this node.
#[tonic::async_trait]
pub trait NodeSource: Send + Sync + 'static {
    /// Without the name.
    async fn statistics(&self) -> Option<NodeStatistics>;

    /// Starts or cancels a drain.
    async fn set_drain(&self, request: SetDrainRequest) -> Result<SetDrainResponse, Status>;
}

/// Reads or changes the log filter of this node.
pub(super) fn log_filter(request: &LogFilterRequest) -> Result<LogFilterResponse, Status> {
    if let Some(text) = &request.set {
        let filter = (!text.is_empty()).then(|| Filter::parse(text)).transpose();
        let changed = filter.and_then(|filter| logging::set_filter(filter.as_ref()));
        changed.map_err(|error| Status::invalid_argument(error.to_string()))?;
    }
    let filters = logging::filters();
    Ok(LogFilterResponse {
        filter: filters.current,
        configured: filters.configured,
    })
}
