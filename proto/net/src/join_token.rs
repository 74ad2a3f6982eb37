//! What a caller may do with the join token, and without it.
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
pub struct JoinToken {
    pub tokens: JoinTokens,
    /// The other end may have none.
    pub optional: bool,
}

impl JoinToken {
    /// Reads and checks the file.
    pub fn load(config: &JoinTokenConfig) -> Result<Self, Error> {
        Ok(Self { tokens: config.read()?, optional: config.optional })
    }

    /// The caller as it is with the token; without it a viewer, so that probes and Prometheus need none.
    pub fn judge(&self, caller: Caller, peer: &Peer, headers: &HeaderMap) -> Result<Caller, Error> {
        if self.optional || peer.identity == PeerIdentity::JoinToken {
            return Ok(caller);
        }
        let lacks = match shown_in(headers) {
            Some(token) if self.tokens.contains(&token) => return Ok(caller),
            Some(_) => "shows a wrong join token",
            None => "shows no join token",
        };
        if is_forwarded(headers) {
            return Err(
                Code::JoinTokenRefused.error(format!("{} forwards a call, and {lacks}", peer.address))
            );
        }
        Ok(Caller { role: Role::Viewer, lacks_token: Some(lacks), ..caller })
    }
}

/// Whether the request says that a master passes it on.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(HOPS) || headers.contains_key(CALLER)
}

/// The token of a client that can't make our handshake: a bearer token, or the password of any user, as a browser sends it.
fn shown_in(headers: &HeaderMap) -> Option<Vec<u8>> {
    let value = headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, rest) = value.split_at(value.iter().position(|byte| *byte == b' ')?);
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(rest.trim_ascii().to_vec());
    }
    let pair = STANDARD.decode(rest.trim_ascii()).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic"))?;
    pair.splitn(2, |byte| *byte == b':').nth(1).map(<[u8]>::to_vec)
}
