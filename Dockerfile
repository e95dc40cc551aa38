# See docs/deployment.md. All base images are Debian's or built like it, and the runtime's C library must not be the older one.
ARG BUILD_IMAGE=docker.io/library/rust:1.100-bookworm
ARG NODE_IMAGE=docker.io/library/node:26-bookworm-slim
ARG RUNTIME_IMAGE=docker.io/library/debian:bookworm-slim

FROM ${NODE_IMAGE} AS node

FROM ${BUILD_IMAGE} AS build
# Debian's Node.js is too old for the console.
COPY --from=node /usr/local /opt/node
ENV PATH=/opt/node/bin:${PATH}
# `off` leaves the console out. Otherwise the build script bundles it with npm, or fails.
ARG CONSOLE=required
WORKDIR /source
COPY . .
ARG PROFILE=release
RUN DISTDB_CONSOLE="${CONSOLE}" cargo build --locked --profile "${PROFILE}" -p distdb --bin distdb && cp "target/${PROFILE}/distdb" /distdb

FROM ${RUNTIME_IMAGE}
# New volumes take their owner from these directories. The root group is for platforms that choose the user id themselves.
RUN groupadd --gid 10001 distdb \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /data --shell /usr/sbin/nologin distdb \
    && install --directory --owner 10001 --group 0 --mode 0770 /data /secrets
COPY --from=build /distdb /usr/local/bin/distdb
COPY tools/container/entrypoint.sh /usr/local/bin/distdb-entrypoint
# A checkout on Windows has no executable bit.
RUN chmod 0755 /usr/local/bin/distdb-entrypoint
USER 10001:10001
WORKDIR /data
VOLUME /data
ENV DISTDB_DATA_DIR=/data/node
EXPOSE 8000 5433 5000/udp
HEALTHCHECK --interval=5s --timeout=5s --start-period=120s --retries=3 CMD ["distdb-entrypoint", "ready"]
ENTRYPOINT ["distdb-entrypoint"]
CMD ["start"]
