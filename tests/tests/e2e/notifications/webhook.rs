//! The sample program, with curl and a listener in place of the webhook.

use std::process::Stdio;

use anyhow::Result;
use dm_tests::within;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    process::Command,
};

use crate::{install::workspace_dir, migrate::user::TIMEOUT};

const EVENT: &str = "{\"event\":\"stopped\",\"text\":\"Task `店` $(id) @x has stopped.\"}\n";
const PATH: &str = "/hook?token=a&b=[1]";

/// Accepts one request, responds with `status`, and returns the request.
async fn serve(listener: &TcpListener, status: u16) -> Result<String> {
    let (mut stream, _) = listener.accept().await?;
    let mut request = Vec::new();
    while !request.ends_with(b"}\n") {
        request.push(stream.read_u8().await?);
    }

    stream
        .write_all(
            format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").as_bytes(),
        )
        .await?;
    Ok(String::from_utf8(request)?)
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn the_sample_posts_the_event_retries_an_outage_and_reports_a_rejection() -> Result<()> {
        for (statuses, succeeds) in [(&[503, 200][..], true), (&[403], false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let mut sample = Command::new(workspace_dir().join("deploy/hooks/notify-webhook.sh"))
                .arg("stopped")
                .env_clear()
                .env("PATH", "/usr/bin:/bin")
                .env("NOTIFY_URL", format!("http://{}{PATH}", listener.local_addr()?))
                .stdin(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            sample.stdin.take().unwrap().write_all(EVENT.as_bytes()).await?;

            for status in statuses {
                let request = within(TIMEOUT, "a request", serve(&listener, *status)).await?;
                assert!(request.starts_with(&format!("POST {PATH} ")), "{request}");
                assert!(request.contains("Content-Type: application/json\r\n"), "{request}");
                assert!(request.ends_with(&format!("\r\n\r\n{EVENT}")), "{request}");
            }
            assert_eq!(within(TIMEOUT, "the exit", sample.wait()).await?.success(), succeeds);
        }
        Ok(())
    }
}
