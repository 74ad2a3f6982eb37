//! A minimal client for the masters' HTTP API.
use anyhow::{Context, Result};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Sends a request for `/api/v1{path}` to the master at `host:port`. Returns the status and the JSON body,
/// which is null if the response has none.
pub async fn call_api(master: &str, method: &str, path: &str, body: &Value) -> Result<(u16, Value)> {
    call_http(master, method, &format!("/api/v1{path}"), body).await
}

/// Sends a request like [`call_api`], but does not prefix `path`.
pub async fn call_http(master: &str, method: &str, path: &str, body: &Value) -> Result<(u16, Value)> {
    let (status, body) = send_http(master, method, path, "Host: it", body).await?;
    Ok((status, if body.is_empty() { Value::Null } else { serde_json::from_str(&body)? }))
}

/// Sends a request with the given header lines, and returns the status and the unparsed response body.
pub async fn send_http(
    master: &str,
    method: &str,
    path: &str,
    headers: &str,
    body: &Value,
) -> Result<(u16, String)> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut stream = TcpStream::connect(master).await?;
    let head = format!(
        "{method} {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: \
         {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + &body).as_bytes()).await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    let (head, body) = text.split_once("\r\n\r\n").context("the HTTP response is truncated")?;
    let status = head.split(' ').nth(1).context("the HTTP response has no status code")?.parse()?;
    Ok((status, body.to_owned()))
}
