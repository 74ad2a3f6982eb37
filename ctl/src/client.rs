//! Connects to the first responsive master, and retries requests on the others.

use crate::error_parts::ErrorParts;
use crate::failure::Failure;
use crate::output::write_stderr;
use dm_net::{MasterSurvey, Security};
use dm_proto::error::Code as ErrorCode;
use dm_proto::error_text::has_code;
use dm_proto::metadata::{ADOPT_META, REPEATED, REQUEST_ID, WITH_PASSWORDS};
use dm_proto::pb::master_client::MasterClient;
use futures::future::BoxFuture;
use std::error::Error as _;
use std::time::Duration;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// Options that are sent as gRPC metadata.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallOptions {
    /// The timeout that is sent to the server.
    pub timeout: Option<Duration>,
    /// `start-task --adopt-meta`.
    pub adopt_meta: bool,
    /// `config export --with-passwords`.
    pub with_passwords: bool,
}

/// A client that knows the addresses of a cluster's masters and is connected to one of them.
#[derive(Clone, Debug)]
pub(crate) struct ClusterClient {
    security: Security,
    addresses: Vec<String>,
    /// The id of the chosen cluster, once a master has reported it. A retry never goes to another cluster.
    cluster: Option<String>,
    /// The address to which `client` is connected.
    address: String,
    client: MasterClient<Channel>,
}

impl ClusterClient {
    /// Connects to the first listed master that responds. Fails if the addresses belong to several clusters in service.
    pub(crate) async fn connect(security: Security, addresses: Vec<String>) -> Result<Self, Failure> {
        let mut cluster = None;
        let (address, client) = connect_to_any(&security, &addresses, &mut cluster).await?;
        Ok(Self { security, addresses, cluster, address, client })
    }

    /// Returns the addresses of all known masters.
    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns the credentials with which this client connects.
    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    /// Returns the base URL of the connected master.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}", self.security.scheme(), self.address)
    }

    pub(crate) fn has_multiple_addresses(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Appends new master addresses, which are dialled after the known ones.
    pub(crate) fn add_addresses(&mut self, addresses: impl IntoIterator<Item = String>) {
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
    pub(crate) async fn call<Q: Clone, R>(
        &mut self,
        message: Q,
        options: CallOptions,
        send: impl AsyncFn(MasterClient<Channel>, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        let request_id = format!("{:032x}", rand::random::<u128>());
        let mut result =
            send(self.client.clone(), build_request(message.clone(), options, &request_id)).await;

        if result.as_ref().is_err_and(is_retryable) {
            (self.address, self.client) =
                connect_to_any(&self.security, &self.addresses, &mut self.cluster).await?;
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
            let Ok(next) = connect_to_any(&self.security, &untried, &mut self.cluster).await else { break };
            (self.address, self.client) = next;
            result =
                send(self.client.clone(), build_retry_request(message.clone(), options, &request_id)).await;
        }
        Ok(result?.into_inner())
    }
}

/// Maps the status `Unimplemented`, which masters of earlier releases return for a newer RPC, to `None`.
pub(crate) fn none_if_unimplemented<R>(
    result: Result<Response<R>, Status>,
) -> Result<Response<Option<R>>, Status> {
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
    if options.adopt_meta {
        request.metadata_mut().insert(ADOPT_META, MetadataValue::from_static("true"));
    }
    if options.with_passwords {
        request.metadata_mut().insert(WITH_PASSWORDS, MetadataValue::from_static("true"));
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

/// Returns the first of `addresses` at which a master of `cluster` responds, with its client. Chooses the cluster if
/// there is none yet.
fn connect_to_any<'a>(
    security: &'a Security,
    addresses: &'a [String],
    cluster: &'a mut Option<String>,
) -> BoxFuture<'a, Result<(String, MasterClient<Channel>), Failure>> {
    Box::pin(async move {
        let survey = MasterSurvey::run(security, addresses, &|status| !status.retired).await;
        if cluster.is_none() {
            *cluster = survey.choose_cluster()?;
            if let (Some(error), Some(id)) = (survey.several_clusters_error(), &cluster) {
                write_stderr(&format!("warning: {}. Using cluster {id}\n", error.message));
            }
        }

        if let Some(master) = survey.masters_of(cluster.as_deref()).first() {
            let client =
                MasterClient::new(master.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES);
            return Ok((master.address.clone(), client));
        }

        Err(connect_failure(addresses, &survey))
    })
}

/// Explains why no master of `survey` can be used.
fn connect_failure(addresses: &[String], survey: &MasterSurvey) -> Failure {
    let failures = survey.failures.iter().map(|(address, cause)| format!("{address}: {cause}"));
    let foreign =
        survey.masters.iter().map(|master| format!("{}: belongs to another cluster", master.address));
    let causes = Vec::from_iter(failures.chain(foreign)).join("; ");
    let error = ErrorCode::CtlConnect.error(format!("can't connect to {}", addresses.join(",")));
    if !survey.has_rejection {
        return error.with_cause(format!("context deadline exceeded ({causes})")).into();
    }

    // A failed handshake has no code, and so no workaround of its own.
    let codes = [ErrorCode::KeyRevoked, ErrorCode::CallerNotLetIn, ErrorCode::JoinTokenRefused];
    let mut errors = survey.failures.iter().filter_map(|(_, cause)| ErrorParts::parse(cause));
    let rejection = errors.find(|parts| codes.iter().any(|code| code.number() == parts.code));
    let workaround = match rejection {
        Some(parts) if !parts.workaround.is_empty() => parts.workaround,
        _ => "Check that dmctl and the masters have matching TLS settings or join tokens.",
    };
    let causes = causes.replace(&format!(", Workaround: {workaround}"), "");
    error.with_cause(causes).with_workaround(workaround.to_owned()).into()
}

/// Splits a comma-separated list of addresses. Fails if the list is empty or an address has no port.
pub(crate) fn parse_addresses(text: &str) -> Result<Vec<String>, Failure> {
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
        let security = Security::for_client(None).unwrap();
        let started = tokio::time::Instant::now();
        assert!(connect_to_any(&security, &addresses[..1], &mut None).await.is_err());
        let timeout = started.elapsed();
        assert!(connect_to_any(&security, &addresses, &mut None).await.is_err());
        // The clock is simulated. Four addresses take as long as one.
        assert!((2 * timeout..3 * timeout).contains(&started.elapsed()), "{:?}", started.elapsed());
    }

    #[test]
    fn a_rejection_is_not_reported_as_a_network_problem() {
        for code in [ErrorCode::KeyRevoked, ErrorCode::CallerNotLetIn] {
            let rejection = code.error("rejected");
            let failures =
                vec![("a:1".to_owned(), rejection.to_string()), ("b:1".to_owned(), "timed out".to_owned())];
            let survey = MasterSurvey { masters: Vec::new(), failures, has_rejection: true };
            let text = connect_failure(&["a:1".to_owned(), "b:1".to_owned()], &survey).text();
            assert!(text.starts_with("[code=48001:") && has_code(&text, code), "{text}");
            let end = format!("rejected; b:1: timed out, Workaround: {}", code.entry().workaround);
            assert!(text.ends_with(&end) && !text.contains("deadline"), "{text}");
        }
    }

    #[test]
    fn every_address_needs_a_port() {
        assert_eq!(parse_addresses(":8261, http://b:1").unwrap(), [":8261", "http://b:1"]);
        assert!(
            parse_addresses("a").is_err() && parse_addresses("").is_err() && parse_addresses(" , ").is_err()
        );
    }
}
