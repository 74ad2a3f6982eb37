//! Silent clients on real sockets, by a clock that jumps.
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

use crate::{ask_on, dial, folder, node, with_certificate};

const MINUTE: Duration = Duration::from_secs(60);
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";
/// The preface, and settings.
const HTTP_2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `GET /` on stream 1.
const HTTP_2_GET: &[u8] = b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01x";

/// The paused clock jumps to the next timer whenever no task can run, also while bytes are on their way. This keeps the jumps short.
fn short_jumps() {
    tokio::spawn(async {
        loop {
            sleep(Duration::from_millis(50)).await;
        }
    });
}

/// As a master's client port and a worker's port; or as the peer port, which tonic serves.
async fn port(security: Security, of_peers: bool) -> String {
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap().to_string();
    let from = |axum::Extension(peer): axum::Extension<dm_net::Peer>| async move { peer.address };
    let needs = |path: &str| if path == "/member" { Role::Node } else { Role::Viewer };
    let authentication = Authentication { security: security.clone(), names: Default::default(), needs };
    let app = Router::new()
        .route("/", get(from))
        .route("/member", get(from))
        .route("/slow", get(|| sleep(10 * MINUTE)))
        .route("/body", post(|_: Bytes| async {}))
        .layer(from_fn_with_state(authentication, Authentication::check));
    let listener = Listener::new(tcp, security);
    if of_peers {
        let routes = app.layer(from_fn(track_request)).into();
        let server = tonic::transport::Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(listener.incoming()));
    } else {
        tokio::spawn(dm_net::serve(listener, app, Default::default()));
    }
    address
}

/// Says this and no more; gives the minutes until the other end closes, rounded up.
async fn minutes_until_closed(mut stream: impl AsyncRead + AsyncWrite + Unpin, says: &[u8]) -> u64 {
    let begin = Instant::now();
    stream.write_all(says).await.unwrap();
    stream.flush().await.unwrap();
    // In order or by a reset.
    let _ = timeout(60 * MINUTE, stream.read_to_end(&mut Vec::new())).await.expect("it is closed");
    begin.elapsed().as_secs().div_ceil(60)
}

#[tokio::test(start_paused = true)]
async fn silence_ends_a_connection_wherever_it_begins() {
    short_jumps();
    let ca = Authority::new("ours").unwrap();
    let dir = folder(&ca);
    let (asked_again, asked_by_http_2) = ([GET, b"GET / HT"].concat(), [HTTP_2, HTTP_2_GET].concat());
    for (of_peers, says, minutes) in [
        (false, &b""[..], 1..=1),
        (false, b"GET / HTTP/1.1\r\nHo", 1..=1),
        (false, b"POST /body HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf", 1..=1),
        (false, GET, 6..=7),
        (false, &asked_again, 6..=7),
        (false, &HTTP_2[..9], 1..=1),
        (false, HTTP_2, 1..=1),
        // It answers no ping, like a host that is gone.
        (false, &asked_by_http_2, 1..=2),
        (true, b"", 1..=1),
        (true, &HTTP_2[..9], 1..=1),
        (true, HTTP_2, 1..=1),
        (true, &asked_by_http_2, 6..=7),
    ] {
        let plain = dial(&port(Security::default(), of_peers).await).await;
        let encrypted =
            with_certificate(&ca, dir.path(), &port(node(dir.path(), "node"), of_peers).await).await;
        let took = tokio::join!(minutes_until_closed(plain, says), minutes_until_closed(encrypted, says));
        let says = String::from_utf8_lossy(says);
        assert!(minutes.contains(&took.0) && minutes.contains(&took.1), "{of_peers} {says:?}: {took:?}");
    }
    // Before and within the handshakes.
    let tls = node(dir.path(), "node");
    for (security, says) in [(tls.clone(), &b""[..]), (tls, b"\x16\x03"), (Security::default(), b"\0dm")] {
        let stream = dial(&port(security, false).await).await;
        assert_eq!(minutes_until_closed(stream, says).await, 1, "{says:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn honest_clients_keep_their_connections() {
    short_jumps();
    let address = port(Security::default(), false).await;
    let connect =
        async || Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    // The answer is the address of the connection.
    let same_after_idling = async |path: &str, minutes: u32| {
        let channel = connect().await;
        let before = ask_on(channel.clone(), path).await.unwrap();
        sleep(minutes * MINUTE).await;
        before == ask_on(channel, path).await.unwrap()
    };
    let slow_command = async { ask_on(connect().await, "/slow").await.unwrap() };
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
    assert!(!forgotten_tool, "it is sent away, and its next call connects again");
}
