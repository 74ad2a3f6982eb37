//! No mix of requests takes a master or a worker beyond the memory that the guide gives a master.
//!
//! The tests assert the peak of the resident set, which includes the pages of the program. A control group would need root.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_net::Security;
use dm_proto::pb::{
    CheckTaskRequest, CutoverOp, LoggedStatement, OperateCutoverRequest, OperateSchemaRequest, QueryCheck,
    QueryStatusListRequest, QueryStatusRequest, SchemaOp, master_client::MasterClient,
    worker_client::WorkerClient,
};
use dm_tests::{Cluster, ClusterOptions, Release, Scratch, wait_until};
use futures::future::{select_all, try_join_all};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

const MIB: usize = 1 << 20;
const MEMORY_LIMIT_MIB: usize = 256;
const TOKEN: &str = "t0kent0kent0kent0kent0kent0kent0k";
const TIMEOUT: Duration = Duration::from_secs(120);

const NO_TOKEN: &str = "code=51054";
const TOO_LARGE: &str = "code=51220";
const BUSY: &str = "code=51221";
const INVALID_YAML: &str = "code=20003";

/// A client of one port. Without the join token, it is a viewer.
#[derive(Clone)]
struct Client {
    address: String,
    has_token: bool,
}

/// A request. The responses of all kinds are compared as text.
enum Payload {
    Json(&'static str, String),
    /// JSON without a `Content-Length`.
    Chunked(&'static str, String),
    /// `QueryStatus` over gRPC for this many empty source names.
    Sources(usize),
    /// `binlog-schema list` over gRPC for this task and this many sources.
    Definitions(String, usize),
    /// `CheckTask` over gRPC with this file.
    TaskFile(String),
    /// `check-queries` over gRPC with this many statements of 100 bytes.
    Queries(usize),
}

impl Client {
    async fn send(&self, payload: &Payload) -> Result<String> {
        let mut master = MasterClient::new(self.channel()?).max_decoding_message_size(usize::MAX);
        let message = match payload {
            Payload::Json(path, body) => {
                let head = format!("Content-Length: {}\r\n\r\n", body.len());
                return read_response(self.begin_post(path, &[&head, body]).await?).await;
            }
            Payload::Chunked(path, body) => {
                let head = format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n", body.len());
                return read_response(self.begin_post(path, &[&head, body, "\r\n0\r\n\r\n"]).await?).await;
            }
            Payload::Sources(count) => {
                let request =
                    QueryStatusListRequest { sources: vec![String::new(); *count], ..Default::default() };
                master.query_status(self.request(request)?).await.map(|response| response.into_inner().msg)
            }
            Payload::Definitions(task, count) => {
                let sources = (0..*count).map(|number| number.to_string()).collect();
                let op = SchemaOp::GetSchema.into();
                let request = OperateSchemaRequest { op, task: task.clone(), sources, ..Default::default() };
                master.operate_schema(self.request(request)?).await.map(|response| response.into_inner().msg)
            }
            Payload::TaskFile(file) => {
                let request = CheckTaskRequest { task: file.clone(), ..Default::default() };
                master.check_task(self.request(request)?).await.map(|response| response.into_inner().msg)
            }
            Payload::Queries(count) => {
                let statement = LoggedStatement { sql: "x".repeat(100), ..Default::default() };
                let queries = Some(QueryCheck { statements: vec![statement; *count], ..Default::default() });
                let op = CutoverOp::CheckQueries.into();
                let request = OperateCutoverRequest { op, task: "t".into(), queries, ..Default::default() };
                master.operate_cutover(self.request(request)?).await.map(|response| response.into_inner().msg)
            }
        };
        Ok(message.unwrap_or_else(|status| status.to_string()))
    }

    /// Fails unless the response has one of the `expected` texts.
    async fn expect(&self, payload: &Payload, expected: &[&str]) -> Result<()> {
        let response = self.send(payload).await?;
        ensure!(expected.iter().any(|text| response.contains(text)), "no {expected:?} in {response:.600}");
        Ok(())
    }

    fn channel(&self) -> Result<Channel> {
        Ok(Security::default().connect_lazy(Endpoint::from_shared(format!("http://{}", self.address))?))
    }

    fn request<T>(&self, message: T) -> Result<Request<T>> {
        let mut request = Request::new(message);
        if self.has_token {
            request.metadata_mut().insert("authorization", format!("Bearer {TOKEN}").parse()?);
        }
        Ok(request)
    }

    /// Sends the common headers of a POST, followed by `parts`.
    async fn begin_post(&self, path: &str, parts: &[&str]) -> Result<TcpStream> {
        let Self { address, has_token } = self;
        let token = if *has_token { format!("Authorization: Bearer {TOKEN}\r\n") } else { String::new() };
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\n{token}Connection: close\r\nContent-Type: application/json\r\n"
        );

        let mut stream = TcpStream::connect(address).await?;
        for part in [head.as_str()].iter().chain(parts) {
            stream.write_all(part.as_bytes()).await?;
        }
        Ok(stream)
    }

    /// Announces a body of twice `bytes`, and sends only its first half.
    async fn stall(&self, bytes: usize) -> Result<TcpStream> {
        let head = format!("Content-Length: {}\r\n\r\n", 2 * bytes);
        self.begin_post(START_TASK, &[&head, &" ".repeat(bytes)]).await
    }
}

async fn read_response(mut stream: TcpStream) -> Result<String> {
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

const START_TASK: &str = "/dashboard/api/StartTask";

fn empty_items(count: usize) -> String {
    format!(r#"{{"sources":[{}""]}}"#, r#""","#.repeat(count))
}

/// Returns a valid task file of about `bytes`, whose source does not exist.
fn large_task_file(bytes: usize) -> String {
    let task = "name: t\ntask-mode: all\ntarget-database: {host: h, port: 1, user: u, password: ''}\n\
                mysql-instances: [{source-id: absent}]\n";
    format!("{task}# {}\n", "x".repeat(bytes))
}

async fn start_cluster(options: ClusterOptions) -> Result<(Cluster, Scratch)> {
    let scratch = Scratch::new("token")?;
    let path = scratch.path().join("token");
    std::fs::write(&path, TOKEN)?;

    let token = format!("--join-token-path={}", path.display());
    let master_args = vec![token.clone(), "--openapi".into()];
    Ok((
        Cluster::start_with(ClusterOptions { master_args, worker_args: vec![token], ..options }).await?,
        scratch,
    ))
}

fn peak_mib(cluster: &Cluster, member: &str) -> Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.member(member)?.pid()?))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(peak.trim().trim_end_matches(" kB").parse::<usize>()? >> 10)
}

fn check_peaks(cluster: &Cluster, phase: &str) -> Result<()> {
    for member in [cluster.names(true), cluster.names(false)].concat() {
        let peak = peak_mib(cluster, &member)?;
        println!("{phase}: the peak of {member} is {peak} MiB");
        ensure!(peak < MEMORY_LIMIT_MIB, "{phase}: {member} took {peak} MiB");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_senders_starve_nobody() -> Result<()> {
    let (cluster, _token) =
        start_cluster(ClusterOptions { masters: 1, workers: 0, ..Default::default() }).await?;
    let viewer = Client { address: cluster.member("m1")?.addr(), has_token: false };
    let operator = Client { has_token: true, ..viewer.clone() };

    // A viewer is refused on the announced length alone.
    let announced = viewer.begin_post(START_TASK, &["Content-Length: 1000000\r\n\r\n"]).await?;
    ensure!(read_response(announced).await?.contains(NO_TOKEN));

    let senders = [(&viewer, 120, 60 << 10), (&operator, 120, 60 << 10), (&operator, 5, 8 * MIB)];
    let filling = senders.map(async |(client, count, bytes)| {
        let streams = try_join_all((0..count).map(|_| client.stall(bytes))).await?;
        let responses = streams.into_iter().map(|stream| Box::pin(read_response(stream)));

        // An eviction shows that the queue is full.
        let (evicted, _, others) = select_all(responses).await;
        let evicted = evicted?;
        ensure!(evicted.starts_with("HTTP/1.1 503") && evicted.contains(BUSY), "{evicted}");
        Ok(others)
    });
    let _stalled = try_join_all(filling).await?;

    viewer.expect(&Payload::Json("/dashboard/api/GetOverview", "{}".into()), &[r#""result":true"#]).await?;
    ensure!(cluster.member("m1")?.http_status("/metrics").await? == 200);
    operator.expect(&Payload::TaskFile(large_task_file(10)), &["absent"]).await?;

    // A large request displaces the senders once they count as slow, which is long before their bodies time out.
    let large = Payload::TaskFile(large_task_file(12 * MIB));
    wait_until(TIMEOUT, "a large request to run", async || {
        Ok(operator.send(&large).await?.contains("absent"))
    })
    .await?;
    check_peaks(&cluster, "slow senders")
}

mod heavy {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn many_large_requests_fit_into_the_memory_of_a_master() -> Result<()> {
        let (cluster, _token) =
            start_cluster(ClusterOptions { masters: 2, workers: 1, ..Default::default() }).await?;
        // One of the masters forwards to the other.
        let masters = [cluster.member("m1")?.addr(), cluster.member("m2")?.addr()];
        let clients = |has_token| masters.clone().map(|address| Client { address, has_token });
        check_peaks(&cluster, "idle")?;

        let viewer_requests = [
            (Payload::Json(START_TASK, empty_items(5 * MIB)), NO_TOKEN),
            (Payload::Chunked("/api/v1/tasks", empty_items(MIB)), NO_TOKEN),
            (Payload::Sources(100_000), NO_TOKEN),
            (Payload::Sources(20_000), "10000 items"),
            (Payload::Json("/dashboard/api/GetOverview", empty_items(9_000)), "HTTP/1.1 200"),
            // The result for each source would repeat the task's name.
            (Payload::Definitions("t".repeat(60_000), 100), TOO_LARGE),
            (Payload::Definitions("t".into(), 9_000), "9000 sources that do not exist"),
        ];
        let aliases = format!("a: &a {}\nb: [{}]", "x".repeat(MIB / 2), "*a,".repeat(99));
        let start_task = json!({ "task": large_task_file(15 * MIB) }).to_string();
        let operator_requests = [
            (Payload::Json(START_TASK, empty_items(5 * MIB)), TOO_LARGE),
            (Payload::Chunked(START_TASK, " ".repeat(17 * MIB)), TOO_LARGE),
            (Payload::Sources(300_000), TOO_LARGE),
            (Payload::TaskFile(aliases), INVALID_YAML),
            (Payload::TaskFile(format!("[{}]", "a,".repeat(300_000))), INVALID_YAML),
            // These are the largest requests that reach their handlers.
            (Payload::Json("/api/v1/tasks", format!("[{}0]", r#"{"a":0},"#.repeat(124_000))), "HTTP/1.1 400"),
            (Payload::Json(START_TASK, start_task), "absent"),
            (Payload::Queries(150_000), "task t"),
        ];

        for (has_token, requests) in [(false, &viewer_requests[..]), (true, &operator_requests)] {
            for (payload, expected) in requests {
                for client in clients(has_token) {
                    client.expect(payload, &[expected]).await?;
                }
                check_peaks(&cluster, expected)?;
            }
        }

        let mut flood = Vec::new();
        for (has_token, requests, copies) in
            [(false, &viewer_requests[..], 10), (true, &operator_requests, 3)]
        {
            for (payload, expected) in requests {
                for client in clients(has_token).into_iter().cycle().take(2 * copies) {
                    flood.push(async move { client.expect(payload, &[expected, BUSY]).await });
                }
            }
        }
        try_join_all(flood).await?;

        let worker = Client { address: cluster.member("w1")?.addr(), has_token: false };
        let at_worker = (0..100).map(async |_| {
            let request = QueryStatusRequest { name: "x".repeat(3 * MIB) };
            let refusal = WorkerClient::new(worker.channel()?).query_status(request).await.err();
            ensure!(
                refusal.as_ref().is_some_and(|status| status.message().contains("code=51")),
                "{refusal:?}"
            );
            Ok(())
        });
        try_join_all(at_worker).await?;

        cluster.dmctl(&["list-member"]).await?.success()?;
        check_peaks(&cluster, "flood")
    }
}

mod extended {
    use super::*;

    /// The control for the limit that the other tests assert.
    #[tokio::test(flavor = "multi_thread")]
    async fn one_request_of_a_viewer_takes_release_0_4_beyond_the_limit() -> Result<()> {
        let programs = Some(Release::V0_4.programs()?);
        let (cluster, _token) =
            start_cluster(ClusterOptions { masters: 1, workers: 0, programs, ..Default::default() }).await?;
        let viewer = Client { address: cluster.member("m1")?.addr(), has_token: false };
        viewer.expect(&Payload::Json(START_TASK, empty_items(5 * MIB)), &[NO_TOKEN]).await?;

        let peak = peak_mib(&cluster, "m1")?;
        println!("the peak of m1 is {peak} MiB");
        ensure!(peak > MEMORY_LIMIT_MIB);
        Ok(())
    }
}
