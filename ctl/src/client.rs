//! Connects to the first responsive master, and retries requests on the others.

use crate::failure::Failure;
use dm_net::Security;
use dm_proto::error::Code as ErrorCode;
use dm_proto::error_text::has_code;
use dm_proto::metadata::{ADOPT_META, REPEATED, REQUEST_ID, WITH_PASSWORDS};
use dm_proto::pb::master_client::MasterClient;
use futures::future::BoxFuture;
use std::error::Error as _;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

/// How long to wait for one address before dialling the next one concurrently.
const NEXT_DIAL_DELAY: Duration = Duration::from_millis(250);
/// Timeout for connecting to one address and probing it. DM uses the same value.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval of the pings during a request, which keep dmctl from waiting indefinitely for a frozen master.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// A method that does not exist. A master rejects it without forwarding, which proves that the process is
/// responsive.
const PROBE_METHOD: &str = "/raftdm.Probe/Answer";

/// Options that are sent as gRPC metadata.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallOptions {
    /// The timeout that is sent to the server.
    pub timeout: Option<Duration>,
    /// `start-task --adopt-meta`.
    pub adopt_meta: bool,
    /// `config export --with-passwords`.
    pub with_passwords: bool,
}

/// A client that knows the addresses of a cluster's masters and is connected to one of them.
#[derive(Clone, Debug)]
pub struct ClusterClient {
    security: Security,
    addresses: Vec<String>,
    /// The address to which `client` is connected.
    address: String,
    client: MasterClient<Channel>,
}

/// A connection to a master, or the reason why there is none.
enum DialOutcome {
    Connected(Channel),
    Failed(String),
}

impl ClusterClient {
    /// Connects to the first address that responds.
    pub async fn connect(security: Security, addresses: Vec<String>) -> Result<Self, Failure> {
        let (address, client) = connect_to_any(&security, &addresses).await?;
        Ok(Self { security, addresses, address, client })
    }

    /// Returns the addresses of all known masters.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the base URL of the connected master.
    pub fn url(&self) -> String {
        format!("{}://{}", self.security.scheme(), self.address)
    }

    pub fn has_multiple_addresses(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Appends new master addresses, which are dialled after the known ones.
    pub fn add_addresses(&mut self, addresses: impl IntoIterator<Item = String>) {
        for address in addresses {
            if !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
    }

    /// Sends `message` with the RPC `send` and returns the response.
    ///
    /// If the master is unavailable, reconnects and retries once, as DM's dmctl does. If the master cannot
    /// reach a leader, tries the other addresses. All attempts carry the same request ID, so the masters
    /// execute the command only once.
    pub async fn call<Q: Clone, R>(
        &mut self,
        message: Q,
        options: CallOptions,
        send: impl AsyncFn(MasterClient<Channel>, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        let request_id = format!("{:032x}", rand::random::<u128>());
        let mut result =
            send(self.client.clone(), build_request(message.clone(), options, &request_id)).await;
        if result.as_ref().is_err_and(is_retryable) {
            (self.address, self.client) = connect_to_any(&self.security, &self.addresses).await?;
            result =
                send(self.client.clone(), build_retry_request(message.clone(), options, &request_id)).await;
        }
        // Another master may be able to reach the leader, or this address may not be a master at all.
        let mut untried = self.addresses.clone();
        while result.as_ref().is_err_and(should_try_other_address) {
            untried.retain(|address| *address != self.address);
            if untried.is_empty() {
                break;
            }
            let Ok(next) = connect_to_any(&self.security, &untried).await else { break };
            (self.address, self.client) = next;
            result =
                send(self.client.clone(), build_retry_request(message.clone(), options, &request_id)).await;
        }
        Ok(result?.into_inner())
    }
}

/// Maps the status `Unimplemented`, which masters of earlier releases return for a newer RPC, to `None`.
pub fn none_if_unimplemented<R>(result: Result<Response<R>, Status>) -> Result<Response<Option<R>>, Status> {
    match result {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        result => result.map(|response| response.map(Some)),
    }
}

/// Builds a request that is marked as a retry of the request with the same ID.
fn build_retry_request<Q>(message: Q, options: CallOptions, request_id: &str) -> Request<Q> {
    let mut request = build_request(message, options, request_id);
    request.metadata_mut().insert(REPEATED, MetadataValue::from_static("true"));
    request
}

/// Wraps `message` in a gRPC request with the request ID and `options` as metadata.
fn build_request<Q>(message: Q, options: CallOptions, request_id: &str) -> Request<Q> {
    let mut request = Request::new(message);
    if let Ok(request_id) = request_id.parse() {
        request.metadata_mut().insert(REQUEST_ID, request_id);
    }
    if let Some(timeout) = options.timeout {
        request.set_timeout(timeout);
    }
    for (key, _) in [(ADOPT_META, options.adopt_meta), (WITH_PASSWORDS, options.with_passwords)]
        .into_iter()
        .filter(|(_, is_set)| *is_set)
    {
        request.metadata_mut().insert(key, MetadataValue::from_static("true"));
    }
    request
}

/// Returns true for `Unavailable` and `ResourceExhausted`, as in DM, and for a broken connection, whose
/// status has a source error.
fn is_retryable(status: &Status) -> bool {
    let lost = matches!(status.code(), Code::Unknown | Code::Internal | Code::Cancelled);
    matches!(status.code(), Code::Unavailable | Code::ResourceExhausted)
        || (lost && status.source().is_some())
}

/// Returns true if the master could not reach a leader, or if the address does not implement the RPC.
fn should_try_other_address(status: &Status) -> bool {
    status.code() == Code::Unimplemented || has_code(status.message(), ErrorCode::NotLeader)
}

/// Dials the addresses concurrently, with staggered starts, and returns the first that responds with its
/// client.
fn connect_to_any<'a>(
    security: &'a Security,
    addresses: &'a [String],
) -> BoxFuture<'a, Result<(String, MasterClient<Channel>), Failure>> {
    Box::pin(async move {
        let client = |channel| MasterClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let mut causes = Vec::new();
        let mut dials = JoinSet::new();
        let mut undialled = addresses.iter();
        loop {
            if let Some(address) = undialled.next() {
                dials.spawn(dial_with_timeout(security.clone(), address.clone()));
            }
            let tried = match undialled.as_slice() {
                [] => dials.join_next().await,
                _ => match tokio::time::timeout(NEXT_DIAL_DELAY, dials.join_next()).await {
                    Ok(tried) => tried,
                    Err(_) => continue,
                },
            };
            match tried {
                Some(Ok(Ok((address, channel)))) => return Ok((address, client(channel))),
                Some(Ok(Err(cause))) => causes.push(cause),
                Some(Err(error)) => causes.push(error.to_string()),
                None => break,
            }
        }
        let error = ErrorCode::CtlConnect.error(format!("can't connect to {}", addresses.join(",")));
        Err(error.with_cause(format!("context deadline exceeded ({})", causes.join("; "))).into())
    })
}

/// Connects to and probes one master, and returns its address with the channel. The error has the address and
/// the cause.
async fn dial_with_timeout(security: Security, address: String) -> Result<(String, Channel), String> {
    match tokio::time::timeout(CONNECT_TIMEOUT, dial(&security, &address)).await {
        Ok(DialOutcome::Connected(channel)) => Ok((address, channel)),
        Ok(DialOutcome::Failed(cause)) => Err(format!("{address}: {cause}")),
        Err(_) => Err(format!("{address}: timed out")),
    }
}

/// Connects to `address` and probes whether the master responds and accepts this client.
async fn dial(security: &Security, address: &str) -> DialOutcome {
    let bare = address.trim_start_matches("http://").trim_start_matches("https://");
    let host = if bare.starts_with(':') { "127.0.0.1" } else { "" };
    let endpoint = match Endpoint::from_shared(format!("http://{host}{bare}")) {
        Ok(endpoint) => endpoint,
        Err(error) => return DialOutcome::Failed(error.to_string()),
    };
    let endpoint = endpoint.http2_keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
    let channel = match security.connect(endpoint).await {
        Ok(channel) => channel,
        Err(error) => return DialOutcome::Failed(root_cause_message(&error)),
    };
    // The kernel also accepts connections for a frozen process, so only a response proves that the master
    // works.
    let mut probe = tonic::client::Grpc::new(channel.clone());
    if let Err(error) = probe.ready().await {
        return DialOutcome::Failed(root_cause_message(&error));
    }
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    match probe.unary(Request::new(()), PathAndQuery::from_static(PROBE_METHOD), codec).await {
        // The connection broke, for example because the master rejected the certificate.
        Err(status) if status.source().is_some() => DialOutcome::Failed(root_cause_message(&status)),
        // The master is responsive but rejects this client.
        Err(status) if matches!(status.code(), Code::Unavailable | Code::Unauthenticated) => {
            DialOutcome::Failed(status.message().to_owned())
        }
        Ok(_) | Err(_) => DialOutcome::Connected(channel),
    }
}

fn root_cause_message(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Splits a comma-separated list of addresses. Fails if the list is empty or an address has no port.
pub fn parse_addresses(text: &str) -> Result<Vec<String>, Failure> {
    let items = text.split(',').map(str::trim).filter(|a| !a.is_empty()).map(|address| {
        let bare = address.trim_start_matches("http://").trim_start_matches("https://");
        let port = bare.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        match port {
            Some(_) => Ok(address.to_owned()),
            None => Err(Failure::message(format!("address {address}: missing port in address"))),
        }
    });
    let list = items.collect::<Result<Vec<_>, _>>()?;
    if list.is_empty() {
        Err(Failure::message(
            "--master-addr not provided: add it, or set DM_MASTER_ADDR.\nFor a migration without a cluster, add the --data-dir that it has printed.",
        ))
    } else {
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_masters_are_dialled_concurrently() {
        let frozen = [(); 4].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = frozen.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
        let started = tokio::time::Instant::now();
        assert!(connect_to_any(&Security::for_client(None).unwrap(), &addresses).await.is_err());
        // The clock is simulated. The last dial has started before the first one timed out.
        assert!(
            (CONNECT_TIMEOUT..2 * CONNECT_TIMEOUT).contains(&started.elapsed()),
            "{:?}",
            started.elapsed()
        );
    }

    #[test]
    fn every_address_needs_a_port() {
        assert_eq!(parse_addresses(":8261, http://b:1").unwrap(), [":8261", "http://b:1"]);
        assert!(
            parse_addresses("a").is_err() && parse_addresses("").is_err() && parse_addresses(" , ").is_err()
        );
    }
}
