//! Authorises callers by the join token.
use base64::{Engine, engine::general_purpose::STANDARD};
use dm_proto::{
    config::{JoinTokenConfig, JoinTokens, Role},
    error::{Code, Error},
    metadata::{CALLER, HOPS},
};
use http::{HeaderMap, header::AUTHORIZATION};

use crate::{Caller, Peer, PeerIdentity};

/// A program's join tokens.
#[derive(Debug)]
pub(crate) struct JoinToken {
    pub tokens: JoinTokens,
    /// Whether peers without a token are accepted.
    pub optional: bool,
}

impl JoinToken {
    /// Reads and validates the token file.
    pub(crate) fn load(config: &JoinTokenConfig) -> Result<Self, Error> {
        Ok(Self { tokens: config.read()?, optional: config.optional })
    }

    /// Returns `caller` unchanged if it has a valid token or the token is optional. Otherwise downgrades it
    /// to a viewer, so that health probes and Prometheus need no token, or fails if the request was
    /// forwarded.
    pub(crate) fn authorize(
        &self,
        caller: Caller,
        peer: &Peer,
        headers: &HeaderMap,
    ) -> Result<Caller, Error> {
        if self.optional || peer.identity == PeerIdentity::JoinToken {
            return Ok(caller);
        }

        let token_problem = match token_from_headers(headers) {
            Some(token) if self.tokens.contains(&token) => return Ok(caller),
            Some(_) => "presented a wrong join token",
            None => "presented no join token",
        };

        if is_forwarded(headers) {
            return Err(Code::JoinTokenRefused
                .error(format!("{} forwarded a request as a master but {token_problem}", peer.address))
                .with_workaround(
                    "Set `join-token-path` to the cluster's token file on the master that forwarded \
                     the request, then restart it.",
                ));
        }

        Ok(Caller { role: Role::Viewer, lacks_token: Some(token_problem), ..caller })
    }
}

/// Returns whether the headers mark the request as forwarded by a master.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(HOPS) || headers.contains_key(CALLER)
}

/// Returns the token from the `Authorization` header: a bearer token, or the Basic password of any user. HTTP
/// clients use this instead of the handshake.
fn token_from_headers(headers: &HeaderMap) -> Option<Vec<u8>> {
    let value = headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, rest) = value.split_at(value.iter().position(|byte| *byte == b' ')?);
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(rest.trim_ascii().to_vec());
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }

    let user_and_password = STANDARD.decode(rest.trim_ascii()).ok()?;
    user_and_password.splitn(2, |byte| *byte == b':').nth(1).map(<[u8]>::to_vec)
}
