"""Random sessions in every form of the protocol: distdb with its shortcuts, without them, and PostgreSQL."""
