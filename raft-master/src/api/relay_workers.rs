//! An etcd with one answer: `config export` of DM's dmctl asks there which workers have relay logs.
use dm_proto::etcd::{RangeRequest, RangeResponse, ResponseHeader, kv_server::Kv};
use tonic::{Request, Response, Status, async_trait};

/// It has no keys: workers are not chosen for relay logs.
pub struct RelayWorkers;

#[async_trait]
impl Kv for RelayWorkers {
    async fn range(&self, _: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let header = Some(ResponseHeader::default());
        Ok(Response::new(RangeResponse { header, ..RangeResponse::default() }))
    }
}
