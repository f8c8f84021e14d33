# PostgreSQL with outbox_relay; see docs/how-to/containers.md. Build from the top folder:
#   docker build -f container/Dockerfile --build-arg BASE=postgres:17 -t outbox_relay:17 .
# BASE is the official image of version 15 or later, on Debian 12 or later.
ARG BASE=postgres:18

FROM scratch AS source
COPY LICENSE Makefile outbox_relay.control outbox_relay--1.0.sql /
COPY sql/extension /sql/extension
COPY sql/updates /sql/updates
COPY src /src

FROM ${BASE} AS build
# The headers are those of the image's own minor version, as long as the repository still offers them.
RUN set -eu; \
    apt-get update; \
    headers="postgresql-server-dev-$PG_MAJOR"; \
    exact="$headers=$(dpkg-query -W -f '${Version}' "postgresql-$PG_MAJOR")"; \
    if apt-get install --simulate "$exact" > /dev/null 2>&1; then headers=$exact; fi; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$headers" build-essential patchelf pkg-config \
        libcurl4-openssl-dev libhiredis-dev libpq-dev librabbitmq-dev librdkafka-dev libssl-dev nlohmann-json3-dev zlib1g-dev
COPY --from=source / /source
# -gtoggle saves the time that the debug information would take. make skips a module whose library is missing, so the
# loop checks that each one was installed.
RUN set -eu; \
    cd /source; \
    make -s -j"$(nproc)" install CXX='g++ -gtoggle' DESTDIR=/staged PG_CONFIG="/usr/lib/postgresql/$PG_MAJOR/bin/pg_config"; \
    lib="/staged/usr/lib/postgresql/$PG_MAJOR/lib"; \
    for name in $(find src -name '*_module.cpp' -exec basename {} _module.cpp \;); do \
        [ -f "$lib/outbox_relay_$name.so" ] || { echo "module $name was skipped: add its package to container/Dockerfile" >&2; exit 1; }; \
    done; \
    strip --strip-unneeded "$lib"/*.so; \
# Names of library packages differ between Debian releases, so they are derived from what was linked.
    mkdir debian; \
    touch debian/control; \
    dpkg-shlibdeps --warnings=0 -Tsubstvars "$lib"/*.so; \
    install -D -m 644 LICENSE /staged/usr/share/outbox_relay/LICENSE; \
    sed -n 's/^shlibs:Depends=//p' substvars > /staged/usr/share/outbox_relay/depends

FROM build AS volume-files
COPY container/assemble-volume /source/
RUN bash /source/assemble-volume /staged /source/LICENSE /volume

# An image volume for CloudNativePG: --target cloudnative-pg
FROM scratch AS cloudnative-pg
COPY --from=volume-files /volume /

FROM ${BASE} AS server
COPY --from=build /staged /
# The base image has no certificate authorities, which HTTPS webhooks and TLS brokers need. If the build had to use newer
# headers, the server is updated too: an older minor version may lack functions that those headers call.
RUN set -eu; \
    export DEBIAN_FRONTEND=noninteractive; \
    apt-get update; \
    exact="postgresql-server-dev-$PG_MAJOR=$(dpkg-query -W -f '${Version}' "postgresql-$PG_MAJOR")"; \
    apt-get install --simulate "$exact" > /dev/null 2>&1 || apt-get install -y --no-install-recommends "postgresql-$PG_MAJOR"; \
    apt-get satisfy -y --no-install-recommends ca-certificates "$(cat /usr/share/outbox_relay/depends)"; \
    apt-get clean; \
    rm -rf /var/lib/apt/lists/*
COPY container/bin /usr/local/bin/
ENTRYPOINT ["outbox-relay-entrypoint"]
CMD ["postgres"]
