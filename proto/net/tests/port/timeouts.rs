//! Tests of connection timeouts, with real sockets and a paused clock.
use std::time::Duration;

use axum::{
    Router,
    body::Bytes,
    middleware::{from_fn, from_fn_with_state},
    routing::{get, post},
};
use dm_net::{Authentication, Listener, Security, track_request};
use dm_proto::config::Role;
use dm_tests::Authority;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
    time::{Instant, sleep, timeout},
};
use tonic::transport::Endpoint;

use crate::{certificate_dir, dial, fetch_on, node, with_certificate};

const MINUTE: Duration = Duration::from_secs(60);
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
/// The HTTP/2 preface and an empty SETTINGS frame.
const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `GET /` on stream 1.
const HTTP_2_GET: &[u8] = b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01x";

/// Keeps the jumps of the paused clock short. It jumps to the next timer whenever no task can run, even while
/// bytes are in transit.
fn limit_clock_jumps() {
    tokio::spawn(async {
        loop {
            sleep(Duration::from_millis(50)).await;
        }
    });
}

/// Starts a server and returns its address. With `peer_port`, tonic serves it like the Raft port; otherwise
/// it is served like a client port.
async fn start_server(security: Security, peer_port: bool) -> String {
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap().to_string();
    let from = |axum::Extension(peer): axum::Extension<dm_net::Peer>| async move { peer.address };
    let required_role = |path: &str| if path == "/member" { Role::Node } else { Role::Viewer };
    let authentication =
        Authentication { security: security.clone(), names: Default::default(), required_role };
    let app = Router::new()
        .route("/", get(from))
        .route("/member", get(from))
        .route("/slow", get(|| sleep(10 * MINUTE)))
        .route("/body", post(|_: Bytes| async {}))
        .layer(from_fn_with_state(authentication, Authentication::check));
    let listener = Listener::new(tcp, security);
    if peer_port {
        let routes = app.layer(from_fn(track_request)).into();
        let server = tonic::transport::Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(listener.incoming()));
    } else {
        tokio::spawn(dm_net::serve(listener, app, Default::default()));
    }
    address
}

/// Sends `bytes` and nothing else. Returns the minutes until the server closes the connection, rounded up.
async fn minutes_until_closed(mut stream: impl AsyncRead + AsyncWrite + Unpin, bytes: &[u8]) -> u64 {
    let begin = Instant::now();
    stream.write_all(bytes).await.unwrap();
    stream.flush().await.unwrap();
    // The server may close the connection normally or reset it.
    let _ = timeout(60 * MINUTE, stream.read_to_end(&mut Vec::new())).await.expect("it is closed");
    begin.elapsed().as_secs().div_ceil(60)
}

#[tokio::test(start_paused = true)]
async fn stalled_connection_times_out_at_every_stage() {
    limit_clock_jumps();
    let ca = Authority::new("ours").unwrap();
    let dir = certificate_dir(&ca);
    let (asked_again, asked_by_http_2) = ([GET, b"GET / HT"].concat(), [HTTP_2, HTTP_2_GET].concat());
    for (peer_port, bytes, minutes) in [
        (false, &b""[..], 1..=1),
        (false, b"GET / HTTP/1.1\r\nHo", 1..=1),
        (false, b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", 1..=1),
        (false, GET, 6..=7),
        (false, &asked_again, 6..=7),
        (false, &HTTP_2[..9], 1..=1),
        (false, HTTP_2, 1..=1),
        // This client ignores pings, like a dead host.
        (false, &asked_by_http_2, 1..=2),
        (true, b"", 1..=1),
        (true, &HTTP_2[..9], 1..=1),
        (true, HTTP_2, 1..=1),
        (true, &asked_by_http_2, 6..=7),
    ] {
        let plain = dial(&start_server(Security::default(), peer_port).await).await;
        let encrypted =
            with_certificate(&ca, dir.path(), &start_server(node(dir.path(), "node"), peer_port).await).await;
        let took = tokio::join!(minutes_until_closed(plain, bytes), minutes_until_closed(encrypted, bytes));
        let bytes = String::from_utf8_lossy(bytes);
        assert!(minutes.contains(&took.0) && minutes.contains(&took.1), "{peer_port} {bytes:?}: {took:?}");
    }
    // Stall before and during the handshakes.
    let tls = node(dir.path(), "node");
    for (security, bytes) in [(tls.clone(), &b""[..]), (tls, b"\x16\x03"), (Security::default(), b"\0dm")] {
        let stream = dial(&start_server(security, false).await).await;
        assert_eq!(minutes_until_closed(stream, bytes).await, 1, "{bytes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn active_clients_keep_their_connections() {
    limit_clock_jumps();
    let address = start_server(Security::default(), false).await;
    let connect =
        async || Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    // The response is the client's address, which identifies the connection.
    let same_after_idling = async |path: &str, minutes: u32| {
        let channel = connect().await;
        let before = fetch_on(channel.clone(), path).await.unwrap();
        sleep(minutes * MINUTE).await;
        before == fetch_on(channel, path).await.unwrap()
    };
    let slow_command = async { fetch_on(connect().await, "/slow").await.unwrap() };
    let scrapes = async {
        let mut stream = dial(&address).await;
        for _ in 0..4 {
            stream.write_all(GET).await.unwrap();
            let mut answer = [0; 1024];
            assert!(stream.read(&mut answer).await.unwrap() > 0 && answer.starts_with(b"HTTP/1.1 200"));
            sleep(5 * MINUTE).await;
        }
    };
    let slow_upload = async {
        let mut stream = dial(&address).await;
        stream.write_all(b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 30\r\n\r\n").await.unwrap();
        for _ in 0..30 {
            sleep(MINUTE / 3).await;
            stream.write_all(b".").await.unwrap();
        }
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200");
    };
    let (member, tool, forgotten_tool, ..) = tokio::join!(
        same_after_idling("/member", 20),
        same_after_idling("/", 5),
        same_after_idling("/", 20),
        slow_command,
        scrapes,
        slow_upload
    );
    assert!(member && tool);
    assert!(!forgotten_tool, "an idle client is disconnected and reconnects for its next request");
}
