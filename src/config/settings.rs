//! The names, help texts and defaults of all settings.

/// One setting and its three names; the variable is the key in capitals (`DISTDB_PG_PORT`).
pub struct Setting {
    /// Its TOML key, `pg_port`.
    pub key: &'static str,
    /// Its flag without the dashes in front, `pg-port`.
    pub flag: &'static str,
    /// What stands for its value in `--help`.
    pub value: &'static str,
    /// What it means, for `--help`.
    pub help: &'static str,
    /// What it is when nobody says, in words.
    pub default: &'static str,
}

/// Every setting of a node.
pub const SETTINGS: &[Setting] = &[
    Setting {
        key: "node_id",
        flag: "node-id",
        value: "NAME",
        help: "Name of this node, unique in its cluster; stored in the data directory",
        default: "node1",
    },
    Setting {
        key: "host",
        flag: "host",
        value: "ADDRESS",
        help: "Address to listen on. A non-loopback address needs --certs-dir and serves other nodes and drivers only; see --listen for other clients",
        default: "127.0.0.1",
    },
    Setting {
        key: "port",
        flag: "port",
        value: "PORT",
        help: "First UDP port for other nodes and drivers; core n uses PORT + n",
        default: "5000",
    },
    Setting {
        key: "pg_port",
        flag: "pg-port",
        value: "PORT",
        help: "TCP port for PostgreSQL clients",
        default: "5433",
    },
    Setting {
        key: "socket_dir",
        flag: "socket-dir",
        value: "DIR",
        help: "Directory for a Unix socket, which is faster than TCP for local PostgreSQL clients",
        default: "none",
    },
    Setting {
        key: "http_port",
        flag: "http-port",
        value: "PORT",
        help: "TCP port for HTTP: /health, /ready, /metrics, /cluster",
        default: "8000",
    },
    Setting {
        key: "listen",
        flag: "listen",
        value: "ADDRESS",
        help: "Address of the PostgreSQL and HTTP ports, such as 0.0.0.0 to serve other machines. Needs a password",
        default: "loopback",
    },
    Setting {
        key: "password_file",
        flag: "password-file",
        value: "FILE",
        help: "File with the first password of the administrator distdb; or set DISTDB_PASSWORD. From then on every client authenticates",
        default: "none",
    },
    Setting {
        key: "tls_cert",
        flag: "tls-cert",
        value: "FILE",
        help: "Certificate chain (PEM) of the PostgreSQL and HTTP ports; reloaded when it changes",
        default: "self-signed, once a password is set",
    },
    Setting {
        key: "tls_key",
        flag: "tls-key",
        value: "FILE",
        help: "Private key (PEM) of --tls-cert",
        default: "none",
    },
    Setting {
        key: "tls_names",
        flag: "tls-names",
        value: "NAMES",
        help: "Comma-separated further host names and addresses for the self-signed certificate",
        default: "none",
    },
    Setting { key: "data_dir", flag: "data-dir", value: "DIR", help: "Data directory", default: "./data" },
    Setting {
        key: "wal_dir",
        flag: "wal-dir",
        value: "DIR",
        help: "Directory for the write-ahead logs, to put them on another device",
        default: "DATA_DIR/wal",
    },
    Setting {
        key: "cores",
        flag: "cores",
        value: "NUMBER",
        help: "Cores to use, one shard on each. After a restart with another number, rows move in the background",
        default: "those of the data directory; for a new one, all this process may run on",
    },
    Setting {
        key: "cpus",
        flag: "cpus",
        value: "LIST",
        help: "CPUs to pin the shards to, in order, such as 4-7 or 0,2,4; or none. A new node gets a shard for each, unless --cores is given",
        default: "auto, the first that this process may run on",
    },
    Setting {
        key: "memory",
        flag: "memory",
        value: "SIZE",
        help: "Memory budget of the node, such as 512MiB, 4GiB or 25%",
        default: "half of the machine's, or of the cgroup's limit",
    },
    Setting {
        key: "cache_size",
        flag: "cache-size",
        value: "SIZE",
        help: "Block cache of the node, as a part of --memory; 0 turns it off",
        default: "a third to a half of --memory",
    },
    Setting {
        key: "io_backend",
        flag: "io-backend",
        value: "NAME",
        help: "How files and sockets are reached: io-uring; portable, by epoll and threads; or auto, \
               which is io-uring where the machine allows it",
        default: "auto",
    },
    Setting {
        key: "defaults",
        flag: "defaults",
        value: "NAME",
        help: "Defaults of the databases, chosen at the first start: scalable, for READ COMMITTED, Unicode case \
               rules, sequences that increase across nodes and tables that spread as they grow; postgres, which has \
               hash tables instead; or distdb, which has hash tables, REPEATABLE READ and the locale C",
        default: "as stored; at first scalable",
    },
    Setting {
        key: "replication_factor",
        flag: "replication-factor",
        value: "NUMBER",
        help: "Replicas of each tablet in a new cluster, at most one per node",
        default: "3",
    },
    Setting {
        key: "reads",
        flag: "reads",
        value: "MODE",
        help: "How leaders in a new cluster confirm a read: quorum, by a round of messages; or lease, \
               which is faster but correct only if no machine's clock ever pauses",
        default: "quorum",
    },
    Setting {
        key: "max_transfer_rate",
        flag: "max-transfer-rate",
        value: "SIZE",
        help: "Bytes per second at which this node sends tablet snapshots",
        default: "64MiB",
    },
    Setting {
        key: "cluster_nodes",
        flag: "cluster-nodes",
        value: "NODES",
        help: "Alternative to --join for a new cluster: a comma-separated list of node_id@host:port",
        default: "this node",
    },
    Setting {
        key: "join",
        flag: "join",
        value: "ADDRESSES",
        help: "Comma-separated host:port list: all nodes of a new cluster, the same on each; or, with --token, some nodes \
               of a running cluster. A single node that names only itself grows into a cluster. A member looks there for \
               nodes that do not answer",
        default: "none",
    },
    Setting {
        key: "advertise",
        flag: "advertise",
        value: "HOST",
        help: "Host name or address at which other nodes reach this one; needed with --host 0.0.0.0. \
               They resolve a name again when the node does not answer",
        default: "--host",
    },
    Setting {
        key: "zone",
        flag: "zone",
        value: "NAME",
        help: "Availability zone or rack of this node. The replicas of a tablet go to different zones; \
               it takes three to survive the loss of one",
        default: "none",
    },
    Setting {
        key: "token",
        flag: "token",
        value: "TOKEN",
        help: "Join token from `distdb token create`",
        default: "none",
    },
    Setting {
        key: "replace_after",
        flag: "replace-after",
        value: "DURATION",
        help: "Time (300, 5m, 1h) after which an unreachable node's replicas are rebuilt on other nodes, if there are enough",
        default: "300",
    },
    Setting {
        key: "certs_dir",
        flag: "certs-dir",
        value: "DIR",
        help: "Directory of the certificates that authenticate the nodes of a cluster; see `distdb cert`",
        default: "none",
    },
    Setting {
        key: "log",
        flag: "log",
        value: "FILTER",
        help: "Log level: error, warn, info, debug, trace or off; or a filter such as info,distdb::storage=debug",
        default: "info",
    },
];
