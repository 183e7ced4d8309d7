//! Whether a request may be looked at: asked before its body, its path or its message are read.
//!
//! So nobody without a token learns what a method expects, or makes the node parse. It is asked again before the handler runs,
//! since the token may end while the body comes.

use std::fmt;

use http::HeaderMap;
use tonic::Status;

/// Knows the tokens, and which methods need none.
#[tonic::async_trait]
pub(crate) trait TokenCheck: fmt::Debug + Send + Sync + 'static {
    fn is_needed(&self, _method: &str) -> bool {
        true
    }

    /// Refuses a request that needs a token and has no valid one. `method` is `/package.Service/Method`.
    async fn check(&self, method: &str, headers: &HeaderMap) -> Result<(), Status>;

    /// Fails if this node knows that the token of the current call has ended.
    fn check_current(&self) -> Result<(), Status> {
        Ok(())
    }
}
