//! The TLS configuration of new connections. It follows renewed credentials, and drops an authority when that expires.

use crate::{
    error::Result,
    transport::{Credentials, Options, Reloadable, credentials::Tls},
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// quinn's settings for both sides of a connection, with one set of credentials.
pub(super) struct Configs {
    pub server: Arc<quinn::ServerConfig>,
    pub client: quinn::ClientConfig,
    /// The renewed credentials that they were made from; `None` for those of the start.
    source: Option<Arc<Credentials>>,
    /// The last second at which all trusted authorities are valid.
    trusted_until: u64,
}

impl Configs {
    fn new(tls: &Tls, transport: &Arc<quinn::TransportConfig>, source: Option<Arc<Credentials>>) -> Configs {
        let mut server = quinn::ServerConfig::with_crypto(tls.server.clone());
        server.transport_config(transport.clone());
        server.max_incoming(crate::base::limits::INCOMING_LINKS_MAX);
        let mut client = quinn::ClientConfig::new(tls.client.clone());
        client.transport_config(transport.clone());
        Configs { server: Arc::new(server), client, source, trusted_until: tls.trusted_until }
    }
}

/// One core's cache of [`Configs`].
pub(super) struct ConfigCache {
    transport: Arc<quinn::TransportConfig>,
    cached: RefCell<Rc<Configs>>,
}

impl ConfigCache {
    pub fn new(tls: &Tls, transport: quinn::TransportConfig) -> ConfigCache {
        let transport = Arc::new(transport);
        ConfigCache { cached: RefCell::new(Rc::new(Configs::new(tls, &transport, None))), transport }
    }

    /// The settings for a connection at `now`, in seconds since the Unix epoch. Fails once every authority has expired.
    pub fn current(&self, options: &Options, now: u64) -> Result<Rc<Configs>> {
        let (cached, source) = (self.cached.borrow().clone(), options.renewed.as_ref().map(Reloadable::current));
        if cached.source.as_ref().map(Arc::as_ptr) == source.as_ref().map(Arc::as_ptr) && now <= cached.trusted_until {
            return Ok(cached);
        }
        let Some(credentials) = source.as_deref().or(options.credentials.as_ref()) else { return Ok(cached) };
        let tls = credentials.tls_for(options.role, &options.name, now)?;
        let configs = Rc::new(Configs::new(&tls, &self.transport, source));
        self.cached.replace(configs.clone());
        Ok(configs)
    }
}
