# See docs/deployment.md. Both base images are Debian's or built like it, and the runtime's C library must not be the older one.
ARG BUILD_IMAGE=docker.io/library/rust:1.95-bookworm
ARG RUNTIME_IMAGE=docker.io/library/debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
# `off` leaves the console out. Otherwise the build script bundles it with npm, or fails.
ARG CONSOLE=required
RUN [ "${CONSOLE}" = off ] || command -v npm || { apt-get update && apt-get install --yes --no-install-recommends nodejs npm; }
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
