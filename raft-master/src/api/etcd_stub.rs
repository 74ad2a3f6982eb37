//! A stub of etcd's KV service. `config export` of DM's dmctl queries it for the workers that keep relay
//! logs.
use dm_proto::etcd::{RangeRequest, RangeResponse, ResponseHeader, kv_server::Kv};
use tonic::{Request, Response, Status, async_trait};

/// A key-value store that is always empty, because relay logs are not assigned to specific workers.
pub(crate) struct EtcdStub;

#[async_trait]
impl Kv for EtcdStub {
    async fn range(&self, _: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let header = Some(ResponseHeader::default());
        Ok(Response::new(RangeResponse { header, ..RangeResponse::default() }))
    }
}
