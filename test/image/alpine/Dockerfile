# A stand-in for the official Alpine image, on a Debian system: PostgreSQL is built with musl and lies in /usr/local, and
# BusyBox provides sh and the basic tools. MUSL is the prefix of test/build-musl-server, which is mounted only for builds.
ARG BARE
FROM ${BARE}
ARG MAJOR
ARG MUSL
RUN set -eu; \
    apt-get update; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends binutils busybox gosu make musl pkgconf; \
    apt-get clean; \
    rm -rf /var/lib/apt/lists/*; \
    useradd --system --uid 70 --user-group postgres; \
    mkdir /busybox /docker-entrypoint-initdb.d; \
    busybox --install -s /busybox; \
    ln -sf /bin/busybox /bin/sh
ENV PG_MAJOR=${MAJOR} PGDATA=/var/lib/postgresql/data LANG=en_US.utf8 MUSL=${MUSL} PKG_CONFIG_LIBDIR=${MUSL}/lib/pkgconfig \
    PATH=/usr/local/sbin:/usr/local/bin:/busybox:/usr/sbin:/usr/bin:/sbin:/bin
COPY apk /usr/sbin/
RUN set -eu; \
    cd "$MUSL"; \
    cp -a --parents bin include/postgresql lib/libpq.so* lib/postgresql share/postgresql /usr/local; \
    echo /usr/local/lib >> "/etc/ld-musl-$(uname -m).path"; \
    apk add --no-cache so:libcrypto.so.3 so:libssl.so.3 so:libxml2.so.2 so:libz.so.1
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
