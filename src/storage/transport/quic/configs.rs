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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::{NodeId, ShardId},
        observe::metrics::Registry,
        transport::{
            Role,
            authority::{self, Validity},
        },
    };

    #[test]
    fn an_authority_is_trusted_until_it_expires() {
        let [old, new] = [100, 200].map(|until| authority::create("main", Validity { from: 1, until }).unwrap());
        let own = authority::issue(&new, "node1", &[], Validity { from: 1, until: 300 }).unwrap();
        let credentials = Credentials {
            authority: (old.certificate + &new.certificate).into_bytes(),
            certificate: own.certificate.into_bytes(),
            key: own.key.into_bytes(),
        };
        assert_eq!(credentials.hold_until("node1", 50).unwrap(), 200);
        let cache = ConfigCache::new(&credentials.tls_for(Role::Member, "node1", 0).unwrap(), Default::default());
        let address = "127.0.0.1:0".parse().unwrap();
        let options = Options::new((NodeId(1), "node1"), ShardId(0), "main", address, Registry::new().shard(0));
        let options = Options { credentials: Some(credentials), ..options };
        let trusted_until = |now| cache.current(&options, now).map(|configs| configs.trusted_until);
        assert_eq!((trusted_until(100).unwrap(), trusted_until(101).unwrap()), (100, 200));
        assert!(trusted_until(201).unwrap_err().message().contains("it has expired"));
    }
}
