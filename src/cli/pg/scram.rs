//! The client's side of SCRAM-SHA-256. Over TLS it is bound to the server's certificate (RFC 5929), so that a server in the middle
//! cannot relay the exchange.

use crate::base::{channel_binding::signature_hash, saslprep};
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use ring::digest;
use std::cmp::Ordering;

/// What to give `postgres_protocol` so that it hashes a password as libpq does.
///
/// The crate applies the RFC's SASLprep, but leaves a text with a NUL alone. HMAC pads a short key with NULs and replaces a long one
/// by its hash, so the key stays the same. Only a password of exactly one block has no such equivalent.
pub fn libpq_key(password: &str) -> Vec<u8> {
    let prepared = saslprep::prepare(password);
    match prepared.len().cmp(&digest::SHA256.block_len()) {
        Ordering::Less => [prepared.as_bytes(), &[0]].concat(),
        Ordering::Equal => prepared.as_bytes().to_vec(),
        Ordering::Greater => [digest::digest(&digest::SHA256, prepared.as_bytes()).as_ref(), &[0]].concat(),
    }
}

/// The mechanism to use among those `offered`, and its exchange. `certificate` is the server's, if there is TLS.
pub fn begin(key: &[u8], offered: &[String], certificate: Option<&[u8]>) -> Option<(&'static str, ScramSha256)> {
    let offers = |mechanism: &str| offered.iter().any(|name| name == mechanism);
    let hash = certificate.and_then(|der| Some(digest::digest(signature_hash(der)?, der).as_ref().to_vec()));
    let (mechanism, binding) = match hash {
        Some(hash) if offers(SCRAM_SHA_256_PLUS) => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash)),
        // Tells a server that did offer binding that the offer was removed on the way.
        Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
    };
    offers(mechanism).then(|| (mechanism, ScramSha256::new(key, binding)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binding_follows_the_certificate_and_the_offer() {
        let certificate = |algorithm| {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            rcgen::CertificateParams::default().self_signed(&key).unwrap().der().to_vec()
        };
        let (p256, ed25519) = (certificate(&rcgen::PKCS_ECDSA_P256_SHA256), certificate(&rcgen::PKCS_ED25519));
        assert_eq!(signature_hash(&certificate(&rcgen::PKCS_ECDSA_P384_SHA384)), Some(&digest::SHA384));
        assert!((0..p256.len()).all(|length| signature_hash(&p256[..length]).is_none()));
        let both = [SCRAM_SHA_256.to_owned(), SCRAM_SHA_256_PLUS.to_owned()];
        let flag = |offered: &[String], der: Option<&[u8]>| {
            begin(b"secret", offered, der).map(|(_, scram)| scram.message()[0])
        };
        assert_eq!(flag(&both, Some(&p256)), Some(b'p'));
        assert_eq!(flag(&both[..1], Some(&p256)), Some(b'y'));
        assert_eq!(flag(&both, Some(&ed25519)), Some(b'n'));
        assert_eq!(flag(&both, None), Some(b'n'));
        assert_eq!(flag(&[], None), None);
    }
}
