//! The door to other nodes: datagrams under QUIC, or in the simulator whole frames.

pub use super::sim::FramePort;

/// What a QUIC endpoint is made with.
pub struct QuicOptions {
    /// What holds for all its connections.
    pub endpoint: quinn::EndpointConfig,
    /// How it answers; `None`: it only asks.
    pub server: Option<quinn::ServerConfig>,
    /// The largest datagram that connections will try.
    pub mtu_max: u16,
}

/// One core's door to other nodes.
pub enum PeerSocket {
    /// The real thing. It belongs to its core, and with it all that is made from it.
    Quic(quinn::Endpoint),
    /// The simulator's: frames that may be lost, repeated, delayed and overtaken.
    Frames(FramePort),
}
