# PostgreSQL with outbox_relay; see docs/how-to/containers.md. Build from the top folder:
#   docker build -f container/Dockerfile --build-arg BASE=postgres:17 -t outbox_relay:17 .
# BASE is the official image of version 15 or later, on Alpine or on Debian 12 or later.
ARG BASE=postgres:18

FROM scratch AS source
COPY LICENSE Makefile outbox_relay.control /
COPY sql/extension /sql/extension
# A file of the extension is a link to this one.
COPY python/src/outbox_relay/sql_edition/25_secrets.sql /sql/edition/
COPY sql/updates /sql/updates
COPY src /src

FROM ${BASE} AS build
COPY container/packages /staged/usr/share/outbox_relay/
RUN bash /staged/usr/share/outbox_relay/packages build
COPY --from=source / /source
# Debian's pg_config is in the folder of its version. make skips a module whose library is missing, so the loop checks
# that each one was installed.
RUN set -eu; \
    cd /source; \
    export PATH="/usr/lib/postgresql/$PG_MAJOR/bin:$PATH" PKG_CONFIG_PATH=/usr/local/lib/pkgconfig; \
    make -s -j"$(nproc)" install DEBUG_INFO=-g0 DESTDIR=/staged; \
    lib="/staged$(pg_config --pkglibdir)"; \
    for name in $(find src -name '*_module.cpp' -exec basename {} _module.cpp \;); do \
        [ -f "$lib/outbox_relay_$name.so" ] || { echo "module $name was skipped: add its package to container/packages" >&2; exit 1; }; \
    done; \
    strip --strip-unneeded "$lib"/outbox_relay*; \
    install -m 644 LICENSE /staged/usr/share/outbox_relay/; \
    bash /staged/usr/share/outbox_relay/packages list "$lib"/outbox_relay* > /staged/usr/share/outbox_relay/depends

FROM build AS volume-files
COPY container/assemble-volume /source/
RUN bash /source/assemble-volume /staged /source/LICENSE /volume

# An image volume for CloudNativePG: --target cloudnative-pg
FROM scratch AS cloudnative-pg
COPY --from=volume-files /volume /

FROM ${BASE} AS server
COPY --from=build /staged /
RUN bash /usr/share/outbox_relay/packages run /usr/share/outbox_relay/depends
COPY python/src/outbox_relay /usr/share/outbox_relay/python/outbox_relay
COPY container/bin /usr/local/bin/
# This folder comes first in PATH. Alpine's /usr/local/bin has the real programs.
COPY container/wrappers /usr/local/sbin/
ENTRYPOINT ["outbox-relay-entrypoint"]
CMD ["postgres"]
