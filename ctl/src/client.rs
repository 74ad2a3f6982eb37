//! The connection to whichever master answers.

use crate::failure::Failure;
use dm_net::Security;
use dm_proto::error::Code as ErrorCode;
use dm_proto::metadata::{ADOPT_META, REPEATED, REQUEST_ID, WITH_PASSWORDS};
use dm_proto::pb::master_client::MasterClient;
use std::error::Error as _;
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

/// When an address has not answered after this time, the next one is dialled as well.
const NEXT_AFTER: Duration = Duration::from_millis(250);
/// How long one address may take to connect and to answer the probe; as in DM.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// Time between two pings while a call waits, so that dmctl does not wait for a frozen master for ever.
const PING_EVERY: Duration = Duration::from_secs(1);
/// Deadline of a ping.
const PING_WITHIN: Duration = Duration::from_secs(3);
/// Largest answer.
const ANSWER_MAX_BYTES: usize = 256 << 20;
/// A method that no master has. It is refused at once and not forwarded, which shows that the master works.
const PROBE: &str = "/raftdm.Probe/Answer";

/// What is sent with a request besides its message.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallOptions {
    /// Deadline told to the server.
    pub timeout: Option<Duration>,
    /// `start-task --adopt-meta`.
    pub adopt_meta: bool,
    /// `config export --with-passwords`.
    pub with_passwords: bool,
}

/// A cluster's masters, and the connection to the first that answered.
#[derive(Clone, Debug)]
pub struct Masters {
    security: Security,
    addresses: Vec<String>,
    /// Which of them the connection goes to.
    address: String,
    client: MasterClient<Channel>,
}

/// A connected master, or why it does not answer.
enum Dialled {
    Connected(Channel),
    Silent(String),
}

impl Masters {
    /// Connects to the first address that answers. They are dialled one after another without waiting for each other's deadline.
    pub async fn connect(security: Security, addresses: Vec<String>) -> Result<Self, Failure> {
        let (address, client) = first_that_answers(&security, &addresses).await?;
        Ok(Self { security, addresses, address, client })
    }

    /// Whether more than one master was named.
    pub fn are_several(&self) -> bool {
        self.addresses.len() > 1
    }

    /// More addresses, which are dialled after those that it has.
    pub fn learn(&mut self, addresses: impl IntoIterator<Item = String>) {
        for address in addresses {
            if !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
    }

    /// Sends `message`. When the master is gone or says that it is unavailable, dials anew from the first address and
    /// sends it once more, as DM's dmctl does; when it knows of no leader, asks the others too. The masters take a repeated
    /// command as one.
    pub async fn call<Q: Clone, R>(
        &mut self,
        message: Q,
        options: CallOptions,
        send: impl AsyncFn(MasterClient<Channel>, Request<Q>) -> Result<Response<R>, Status>,
    ) -> Result<R, Failure> {
        let name = format!("{:032x}", rand::random::<u128>());
        let mut answer = send(self.client.clone(), request(message.clone(), options, &name)).await;
        if answer.as_ref().is_err_and(is_worth_repeating) {
            (self.address, self.client) = first_that_answers(&self.security, &self.addresses).await?;
            answer = send(self.client.clone(), repeated(message.clone(), options, &name)).await;
        }
        // Another master may reach the leader, and another address may be a master's.
        let mut not_asked = self.addresses.clone();
        while answer.as_ref().is_err_and(another_may_answer) {
            not_asked.retain(|address| *address != self.address);
            if not_asked.is_empty() {
                break;
            }
            let Ok(next) = first_that_answers(&self.security, &not_asked).await else { break };
            (self.address, self.client) = next;
            answer = send(self.client.clone(), repeated(message.clone(), options, &name)).await;
        }
        Ok(answer?.into_inner())
    }
}

/// The answer to a call that masters of an earlier version don't know: `None` from those.
pub fn if_known<R>(answer: Result<Response<R>, Status>) -> Result<Response<Option<R>>, Status> {
    match answer {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        answer => answer.map(|response| response.map(Some)),
    }
}

fn repeated<Q>(message: Q, options: CallOptions, name: &str) -> Request<Q> {
    let mut request = request(message, options, name);
    request.metadata_mut().insert(REPEATED, MetadataValue::from_static("true"));
    request
}

fn request<Q>(message: Q, options: CallOptions, name: &str) -> Request<Q> {
    let mut request = Request::new(message);
    if let Ok(name) = name.parse() {
        request.metadata_mut().insert(REQUEST_ID, name);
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

/// Whether to send the request again: after Unavailable and ResourceExhausted, as in DM, and when the connection broke. That status has a source.
fn is_worth_repeating(status: &Status) -> bool {
    let lost = matches!(status.code(), Code::Unknown | Code::Internal | Code::Cancelled);
    matches!(status.code(), Code::Unavailable | Code::ResourceExhausted)
        || (lost && status.source().is_some())
}

/// Whether the master could not reach a leader, or this is no master.
fn another_may_answer(status: &Status) -> bool {
    status.code() == Code::Unimplemented
        || status.message().contains(&format!("code={}", ErrorCode::NotLeader.number()))
}

async fn first_that_answers(
    security: &Security,
    addresses: &[String],
) -> Result<(String, MasterClient<Channel>), Failure> {
    let client = |channel| MasterClient::new(channel).max_decoding_message_size(ANSWER_MAX_BYTES);
    let mut causes = Vec::new();
    let mut dials = JoinSet::new();
    let mut not_yet = addresses.iter();
    loop {
        if let Some(address) = not_yet.next() {
            dials.spawn(dial_within(security.clone(), address.clone()));
        }
        let tried = match not_yet.as_slice() {
            [] => dials.join_next().await,
            _ => match tokio::time::timeout(NEXT_AFTER, dials.join_next()).await {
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
}

async fn dial_within(security: Security, address: String) -> Result<(String, Channel), String> {
    match tokio::time::timeout(ANSWER_WITHIN, dial(&security, &address)).await {
        Ok(Dialled::Connected(channel)) => Ok((address, channel)),
        Ok(Dialled::Silent(cause)) => Err(format!("{address}: {cause}")),
        Err(_) => Err(format!("{address}: no answer")),
    }
}

async fn dial(security: &Security, address: &str) -> Dialled {
    let bare = address.trim_start_matches("http://").trim_start_matches("https://");
    let host = if bare.starts_with(':') { "127.0.0.1" } else { "" };
    let endpoint = match Endpoint::from_shared(format!("http://{host}{bare}")) {
        Ok(endpoint) => endpoint,
        Err(error) => return Dialled::Silent(error.to_string()),
    };
    let endpoint = endpoint.http2_keep_alive_interval(PING_EVERY).keep_alive_timeout(PING_WITHIN);
    let channel = match security.connect(endpoint).await {
        Ok(channel) => channel,
        Err(error) => return Dialled::Silent(innermost(&error)),
    };
    // The system accepts connections for a frozen process too: only an answer shows that it works.
    let mut probe = tonic::client::Grpc::new(channel.clone());
    if let Err(error) = probe.ready().await {
        return Dialled::Silent(innermost(&error));
    }
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    match probe.unary(Request::new(()), PathAndQuery::from_static(PROBE), codec).await {
        // The connection broke, for example because the master refuses the certificate. The innermost error says why.
        Err(status) if status.source().is_some() => Dialled::Silent(innermost(&status)),
        // The master works and refuses this client.
        Err(status) if matches!(status.code(), Code::Unavailable | Code::Unauthenticated) => {
            Dialled::Silent(status.message().to_owned())
        }
        Ok(_) | Err(_) => Dialled::Connected(channel),
    }
}

fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

/// Splits and checks a list of addresses: each has a port; a scheme is removed only to look.
pub fn addresses(text: &str) -> Result<Vec<String>, Failure> {
    let items = text.split(',').map(str::trim).filter(|a| !a.is_empty()).map(|address| {
        let bare = address.trim_start_matches("http://").trim_start_matches("https://");
        let port = bare.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        match port {
            Some(_) => Ok(address.to_owned()),
            None => Err(Failure::message(format!("address {address}: missing port in address"))),
        }
    });
    let list = items.collect::<Result<Vec<_>, _>>()?;
    if list.is_empty() { Err(Failure::message("--master-addr not provided")) } else { Ok(list) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_needs_a_port() {
        assert_eq!(addresses(":8261, http://b:1").unwrap(), [":8261", "http://b:1"]);
        assert!(addresses("a").is_err() && addresses("").is_err() && addresses(" , ").is_err());
    }
}
