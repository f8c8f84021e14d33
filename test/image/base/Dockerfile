# A stand-in for the official postgres image, made of Debian's packages, with the same paths and variables.
# The tests mount the entry point scripts.
ARG BARE
FROM ${BARE}
ARG MAJOR
ENV PG_MAJOR=${MAJOR} PGDATA=/var/lib/postgresql/data LANG=C.UTF-8 \
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/${MAJOR}/bin
RUN set -eu; \
    export DEBIAN_FRONTEND=noninteractive; \
    apt-get update; \
    apt-get install -y --no-install-recommends gosu libnss-wrapper postgresql-common; \
    echo 'create_main_cluster = false' >> /etc/postgresql-common/createcluster.conf; \
    apt-get install -y --no-install-recommends "postgresql-$PG_MAJOR"; \
    apt-get clean; \
    rm -rf /var/lib/apt/lists/*; \
    mkdir /docker-entrypoint-initdb.d; \
    install -d -o postgres -g postgres -m 3777 /var/run/postgresql
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
