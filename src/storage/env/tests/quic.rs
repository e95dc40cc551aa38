//! QUIC on the tasks, timers and sockets of a core.

use crate::env::{Env, PeerSocket, QuicOptions, TaskClass, glommio};

fn quic_options(certificate: &rcgen::CertifiedKey<rcgen::KeyPair>, mtu: u16) -> QuicOptions {
    let mut transport = quinn::TransportConfig::default();
    transport.initial_mtu(mtu).min_mtu(mtu.min(1200)).mtu_discovery_config(None);
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(certificate.signing_key.serialize_der());
    let mut server = quinn::ServerConfig::with_single_cert(vec![certificate.cert.der().clone()], key.into()).unwrap();
    server.transport_config(std::sync::Arc::new(transport));
    let mut endpoint = quinn::EndpointConfig::default();
    endpoint.max_udp_payload_size(mtu.max(1472)).unwrap();
    QuicOptions { endpoint, server: Some(server), mtu_max: mtu }
}

async fn quic_endpoint(env: &Env, options: QuicOptions) -> quinn::Endpoint {
    match env.bind_peers("127.0.0.1:0".parse().unwrap(), Some(options)).await.unwrap() {
        PeerSocket::Quic(endpoint) => endpoint,
        PeerSocket::Frames(_) => panic!("not the simulator"),
    }
}

/// Echoes everything of one stream.
async fn quic_echo(endpoint: quinn::Endpoint) {
    let connection = endpoint.accept().await.unwrap().await.unwrap();
    let (mut send, mut receive) = connection.accept_bi().await.unwrap();
    while let Some(chunk) = receive.read_chunk(64 << 10, true).await.unwrap() {
        send.write_chunk(chunk.bytes).await.unwrap();
    }
    send.finish().unwrap();
    connection.closed().await;
}

/// Two cores, a few megabytes there and back, with small datagrams and with ones that would make a send too large.
#[test]
pub(super) fn quic_carries_bytes_between_cores() {
    for mtu in [1452, 8952] {
        let certificate = rcgen::generate_simple_self_signed(vec!["node".to_owned()]).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate.cert.der().clone()).unwrap();
        let (client, server) = (quic_options(&certificate, mtu), quic_options(&certificate, mtu));
        let transport = server.server.as_ref().unwrap().transport.clone();
        let (tell, address) = std::sync::mpsc::channel();
        let core = glommio::start_shard(None, "quic", move |env| async move {
            let endpoint = quic_endpoint(&env, server).await;
            tell.send(endpoint.local_addr().unwrap()).unwrap();
            quic_echo(endpoint).await;
        });
        let address = address.recv().unwrap();
        glommio::block_on(move |env| async move {
            let endpoint = quic_endpoint(&env, client).await;
            let mut config = quinn::ClientConfig::with_root_certificates(std::sync::Arc::new(roots)).unwrap();
            config.transport_config(transport);
            let connection = endpoint.connect_with(config, address, "node").unwrap().await.unwrap();
            let (mut send, mut receive) = connection.open_bi().await.unwrap();
            let bytes: Vec<u8> = (0..4_000_000u32).map(|number| (number % 251) as u8).collect();
            let sent = bytes.clone();
            let sending = env.spawn(TaskClass::Query, async move {
                send.write_all(&sent).await.unwrap();
                send.finish().unwrap();
            });
            assert!(receive.read_to_end(bytes.len()).await.unwrap() == bytes);
            sending.await.unwrap();
            connection.close(0u32.into(), b"");
            endpoint.wait_idle().await;
        });
        core.unwrap().join().unwrap();
    }
}
