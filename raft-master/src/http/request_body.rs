//! Reads the JSON body of a request, within limits that protect the master's memory and stack.
use axum::{
    body::{Body, Bytes},
    http::StatusCode,
};
use futures::StreamExt as _;

/// Task files grow with their rules, so this limit is generous.
const MAX_BYTES: usize = 16 << 20;
/// Limits the nesting, because the decoders of a body are recursive. No valid request has more than about ten levels.
const MAX_DEPTH: usize = 32;

/// The reason why a body was not read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BodyError {
    #[error("the request body is larger than {} MiB", MAX_BYTES >> 20)]
    TooLarge,
    #[error("the request body has more than {MAX_DEPTH} levels of JSON arrays and objects")]
    TooDeep,
    #[error("the request body ended early")]
    Incomplete,
}

impl BodyError {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::TooLarge | Self::TooDeep => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Incomplete => StatusCode::BAD_REQUEST,
        }
    }
}

/// Returns the complete body, unless it is too large or too deeply nested. There is no timeout here, because
/// the HTTP server closes a connection whose body stalls.
pub(super) async fn read(body: Body) -> Result<Bytes, BodyError> {
    let mut chunks = body.into_data_stream();
    let mut text = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| BodyError::Incomplete)?;
        if text.len() + chunk.len() > MAX_BYTES {
            return Err(BodyError::TooLarge);
        }
        text.extend_from_slice(&chunk);
    }
    if is_too_deep(&text) { Err(BodyError::TooDeep) } else { Ok(text.into()) }
}

/// Returns true if the JSON text nests more than [`MAX_DEPTH`] arrays and objects.
fn is_too_deep(json: &[u8]) -> bool {
    let mut depth = 0usize;
    let mut in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (byte, in_string) {
            (b'"', _) => in_string = !in_string,
            // An escaped quote does not end the string.
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) if depth == MAX_DEPTH => return true,
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_limits_are_exact_and_strings_do_not_count_as_levels() {
        let outcome = async |text: String| read(Body::from(text)).await.map(|_| ());
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        assert_eq!(outcome(nested(MAX_DEPTH).repeat(2)).await, Ok(()));
        assert_eq!(outcome(nested(MAX_DEPTH + 1)).await, Err(BodyError::TooDeep));
        assert_eq!(outcome(format!(r#"["\"{}"]"#, nested(100))).await, Ok(()));
        assert_eq!(outcome(" ".repeat(MAX_BYTES)).await, Ok(()));
        assert_eq!(outcome(" ".repeat(MAX_BYTES + 1)).await, Err(BodyError::TooLarge));
    }
}
