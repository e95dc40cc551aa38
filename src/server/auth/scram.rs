//! The server's side of the SCRAM-SHA-256 messages (RFC 5802, RFC 7677). The keys are those of [`Verifier`].

use crate::{
    base::sqlstate::SqlState,
    coordinator::Verifier,
    error::{Error, Result},
};
use base64::{Engine, engine::general_purpose::STANDARD};

const MECHANISM: &str = "SCRAM-SHA-256";
const MECHANISM_PLUS: &str = "SCRAM-SHA-256-PLUS";

/// The mechanisms to offer. `end_point` is the connection's channel binding, if it has one.
pub(in crate::server) fn mechanisms(end_point: Option<&[u8]>) -> &'static [&'static str] {
    if end_point.is_some() { &[MECHANISM_PLUS, MECHANISM] } else { &[MECHANISM] }
}

/// An exchange after the client's first message.
pub(in crate::server) struct Exchange {
    client_first_bare: String,
    /// The server's first message.
    pub challenge: String,
    /// How the client's last message must begin: with the channel binding and the nonce.
    binding: String,
    nonce: String,
}

impl Exchange {
    /// Reads the client's first message. Its user name is ignored, as in PostgreSQL: the startup packet has one.
    pub fn start(
        mechanism: &str,
        message: &[u8],
        end_point: Option<&[u8]>,
        verifier: &Verifier,
        random: &[u8],
    ) -> Result<Exchange> {
        let message = str::from_utf8(message).map_err(|_| malformed("It is not UTF-8."))?;
        let (header, bare) =
            message.split_once(",,").ok_or_else(|| malformed("It has no header, or an authorization identity."))?;
        let bound: &[u8] = match (mechanism, header, end_point) {
            (MECHANISM, "n", _) | (MECHANISM, "y", None) => &[],
            (MECHANISM_PLUS, "p=tls-server-end-point", Some(end_point)) => end_point,
            (MECHANISM, "y", Some(_)) => return Err(malformed("The client did not see the offer of channel binding.")),
            _ => return Err(malformed("Its mechanism or channel binding was not offered.")),
        };
        let mut attributes = bare.split(',');
        let client_nonce = attributes.next().filter(|name| name.starts_with("n=")).and(attributes.next());
        let client_nonce = client_nonce
            .and_then(|nonce| nonce.strip_prefix("r="))
            .filter(|nonce| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic()))
            .ok_or_else(|| malformed("It has no user name and nonce."))?;
        let nonce = format!("r={client_nonce}{}", STANDARD.encode(random));
        Ok(Exchange {
            client_first_bare: bare.into(),
            challenge: format!("{nonce},s={},i={}", STANDARD.encode(&verifier.salt), verifier.iterations),
            binding: format!("c={}", STANDARD.encode([header.as_bytes(), b",,", bound].concat())),
            nonce,
        })
    }

    /// Reads the client's last message. Gives the server's last one if the proof is right.
    pub fn finish(&self, message: &[u8], verifier: &Verifier) -> Result<Option<String>> {
        let message = str::from_utf8(message).map_err(|_| malformed("It is not UTF-8."))?;
        let (signed, proof) = message.rsplit_once(",p=").ok_or_else(|| malformed("It has no proof."))?;
        let mut attributes = signed.split(',');
        if attributes.next() != Some(&self.binding) {
            return Err(malformed("Its channel binding is not that of this connection."));
        }
        if attributes.next() != Some(&self.nonce) {
            return Err(malformed("Its nonce is not that of this exchange."));
        }
        let proof = STANDARD.decode(proof).map_err(|_| malformed("Its proof is not base64."))?;
        let transcript = format!("{},{},{signed}", self.client_first_bare, self.challenge);
        Ok(verifier
            .check_proof(transcript.as_bytes(), &proof)
            .map(|signature| format!("v={}", STANDARD.encode(signature))))
    }
}

fn malformed(detail: &str) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "malformed SCRAM message").with_detail(detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

    /// Whether an independent client and this server accept each other.
    fn run(mechanism: &str, password: &str, binding: ChannelBinding, end_point: Option<&[u8]>) -> Result<bool> {
        let (verifier, mut client) =
            (Verifier::derive("pencil", b"salt", 16), ScramSha256::new(password.as_bytes(), binding));
        let exchange = Exchange::start(mechanism, client.message(), end_point, &verifier, b"random")?;
        client.update(exchange.challenge.as_bytes()).unwrap();
        let replayed = Exchange {
            nonce: "r=other".into(),
            binding: exchange.binding.clone(),
            challenge: String::new(),
            client_first_bare: String::new(),
        };
        assert!(replayed.finish(client.message(), &verifier).is_err());
        Ok(exchange.finish(client.message(), &verifier)?.is_some_and(|last| client.finish(last.as_bytes()).is_ok()))
    }

    #[test]
    fn passwords_and_channel_bindings_are_checked() {
        let (own, bound) = (Some(&b"own"[..]), |to: &[u8]| ChannelBinding::tls_server_end_point(to.to_vec()));
        assert!(run(MECHANISM, "pencil", ChannelBinding::unsupported(), own).unwrap());
        assert!(run(MECHANISM, "pencil", ChannelBinding::unrequested(), None).unwrap());
        assert!(run(MECHANISM_PLUS, "pencil", bound(b"own"), own).unwrap());
        assert!(!run(MECHANISM, "pen", ChannelBinding::unsupported(), None).unwrap());
        assert!(run(MECHANISM_PLUS, "pencil", bound(b"relay"), own).is_err());
        assert!(run(MECHANISM_PLUS, "pencil", bound(b"own"), None).is_err());
        assert!(run(MECHANISM_PLUS, "pencil", ChannelBinding::unsupported(), own).is_err());
        assert!(run(MECHANISM, "pencil", ChannelBinding::unrequested(), own).is_err(), "a downgrade");
        for first in ["", "n,,", "n,a=bob,n=,r=x", "n,,m=x,n=,r=x", "n,,n=,r=", "n,,n=,r=a b"] {
            assert!(
                Exchange::start(MECHANISM, first.as_bytes(), None, &Verifier::derive("", b"s", 1), b"").is_err(),
                "{first}"
            );
        }
    }
}
