//! The client's side of SCRAM-SHA-256. Over TLS it is bound to the server's certificate (RFC 5929), so that a server in the middle
//! cannot relay the exchange.

use crate::base::channel_binding::signature_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use ring::digest;

/// The mechanism to use among those `offered`, and its exchange. `certificate` is the server's, if there is TLS.
pub fn begin(password: &str, offered: &[String], certificate: Option<&[u8]>) -> Option<(&'static str, ScramSha256)> {
    let offers = |mechanism: &str| offered.iter().any(|name| name == mechanism);
    let hash = certificate.and_then(|der| Some(digest::digest(signature_hash(der)?, der).as_ref().to_vec()));
    let (mechanism, binding) = match hash {
        Some(hash) if offers(SCRAM_SHA_256_PLUS) => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash)),
        // Tells a server that did offer binding that the offer was removed on the way.
        Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
    };
    offers(mechanism).then(|| (mechanism, ScramSha256::new(password.as_bytes(), binding)))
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
        let flag =
            |offered: &[String], der: Option<&[u8]>| begin("secret", offered, der).map(|(_, scram)| scram.message()[0]);
        assert_eq!(flag(&both, Some(&p256)), Some(b'p'));
        assert_eq!(flag(&both[..1], Some(&p256)), Some(b'y'));
        assert_eq!(flag(&both, Some(&ed25519)), Some(b'n'));
        assert_eq!(flag(&both, None), Some(b'n'));
        assert_eq!(flag(&[], None), None);
    }
}
