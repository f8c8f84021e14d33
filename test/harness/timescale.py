"""TimescaleDB, built once from the source package of Debian 13 for the server under test."""

import os
import shutil
import subprocess
from pathlib import Path

from harness import build

NEWEST_SERVER = 17      # that this version of TimescaleDB supports


def installed_files() -> Path:
    """A directory with TimescaleDB's files, each below its path in the system's server."""
    def install(directory: Path) -> None:
        source, work = directory / "source", directory / "work"
        subprocess.run([build.SOURCE / "test/fetch-source", "timescaledb", source, "trixie"], check=True)
        options = {"PG_CONFIG": build.system_pg_config(), "CMAKE_BUILD_TYPE": "Release",
                   "CMAKE_C_FLAGS_RELEASE": "-O0 -g0 -DNDEBUG", "APACHE_ONLY": "ON", "USE_TELEMETRY": "OFF",
                   "USE_OPENSSL": "OFF", "REGRESS_CHECKS": "OFF", "TAP_CHECKS": "OFF"}
        subprocess.run(["cmake", "-S", source, "-B", work, *(f"-D{key}={value}" for key, value in options.items())], check=True)
        subprocess.run(["make", "-s", f"-j{os.cpu_count()}", "-C", work, "install", f"DESTDIR={directory / 'files'}"], check=True)

    return build.installed_once(f"timescaledb-{build.major_version()}", install) / "files"


def copy_of_server(pg_config: str, root: Path) -> Path:
    """Copies the server below root and adds TimescaleDB, so that other tests never see it. Returns the copy's pg_config."""
    places = {what: root / build.ask(build.system_pg_config(), what).lstrip("/") for what in ("bindir", "pkglibdir", "sharedir")}
    for what, place in places.items():
        shutil.copytree(build.ask(pg_config, what), place, symlinks=True, dirs_exist_ok=True)
    shutil.copytree(installed_files(), root, dirs_exist_ok=True)
    return places["bindir"] / "pg_config"


# What the extension relies on, for tests without TimescaleDB: its catalog, and one chunk per value of the column `day`, with
# unmarked copies of the row triggers. Unlike TimescaleDB, this makes its changes with ordinary commands.
IMITATION = """
    CREATE SCHEMA _timescaledb_catalog;
    CREATE SCHEMA _timescaledb_internal;
    GRANT USAGE ON SCHEMA _timescaledb_internal TO PUBLIC;
    CREATE TABLE _timescaledb_catalog.hypertable (id serial, schema_name name, table_name name);

    CREATE PROCEDURE _timescaledb_internal.copy_trigger(original oid, chunk regclass) LANGUAGE plpgsql AS $$ BEGIN
        EXECUTE regexp_replace(pg_get_triggerdef(original), '^CREATE( TRIGGER .*? ON )[^ ]*? ',
                               format('CREATE OR REPLACE\\1%s ', chunk));
    END $$;

    CREATE FUNCTION _timescaledb_internal.copy_new_trigger() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    DECLARE
        original oid; chunk regclass;
    BEGIN
        FOR original, chunk IN SELECT objid, inhrelid FROM pg_event_trigger_ddl_commands()
                                 JOIN pg_trigger AS t ON t.oid = objid JOIN pg_inherits ON inhparent = tgrelid
                                WHERE tgtype & 1 = 1 LOOP
            CALL _timescaledb_internal.copy_trigger(original, chunk);
        END LOOP;
    END $$;
    CREATE EVENT TRIGGER copy_new_trigger ON ddl_command_end WHEN TAG IN ('CREATE TRIGGER')
        EXECUTE FUNCTION _timescaledb_internal.copy_new_trigger();

    CREATE FUNCTION _timescaledb_internal.route() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
    DECLARE
        chunk text := format('_timescaledb_internal._hyper_%s_%s_chunk', TG_RELID, NEW.day);
        original oid;
    BEGIN
        IF to_regclass(chunk) IS NULL THEN
            EXECUTE format('CREATE TABLE %1$s (LIKE %2$s INCLUDING ALL); ALTER TABLE %1$s INHERIT %2$s, OWNER TO %3$s',
                           chunk, TG_RELID::regclass, (SELECT relowner::regrole FROM pg_class WHERE oid = TG_RELID));
            FOR original IN SELECT oid FROM pg_trigger WHERE tgrelid = TG_RELID AND tgtype & 1 = 1 AND tgname <> TG_NAME LOOP
                CALL _timescaledb_internal.copy_trigger(original, chunk);
            END LOOP;
        END IF;
        EXECUTE format('INSERT INTO %s SELECT ($1).*', chunk) USING NEW;
        RETURN NULL;
    END $$;

    CREATE FUNCTION create_hypertable(relation regclass, time_column_name name, chunk_time_interval int,
                                      migrate_data boolean = false)
        RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$
    BEGIN
        INSERT INTO _timescaledb_catalog.hypertable (schema_name, table_name)
        SELECT relnamespace::regnamespace, relname FROM pg_class WHERE oid = relation;
        EXECUTE format('CREATE TRIGGER route BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION _timescaledb_internal.route()',
                       relation);
        IF migrate_data THEN
            EXECUTE format('INSERT INTO %1$s SELECT * FROM ONLY %1$s; TRUNCATE ONLY %1$s', relation);
        END IF;
    END $$;
"""
