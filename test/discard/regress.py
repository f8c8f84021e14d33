"""Each script of pg_regress with discarded caches: `bash test/run discard --depth=long`.

pg_regress runs its scripts one after the other, and here each takes minutes. As separate tests, they use all cores.
"""

import os
import subprocess
from pathlib import Path

import pytest

from harness import build

# Every script creates and drops the extension, which would take minutes more. So those two statements keep their caches.
KEEP_CACHES = """
    CREATE FUNCTION pg_catalog.keep_caches() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN SET LOCAL debug_discard_caches = 0; END';
    CREATE EVENT TRIGGER keep_caches ON ddl_command_start WHEN TAG IN ('CREATE EXTENSION', 'DROP EXTENSION')
        EXECUTE FUNCTION pg_catalog.keep_caches();
"""


@pytest.mark.long
@pytest.mark.parametrize("script", sorted(path.stem for path in build.SOURCE.glob("sql/*.sql")))
def test_the_output_is_as_expected(make_server, pg_config, tmp_path, script):
    pg = make_server().start()
    pg.execute(KEEP_CACHES)
    pg_regress = Path(build.ask(pg_config, "pgxs")).parents[1] / "test/regress/pg_regress"
    variables = pg.client_variables(user="postgres") | {"PGOPTIONS": "-c debug_discard_caches=1"}
    done = subprocess.run([pg_regress, f"--bindir={pg.bin}", "--use-existing", "--dbname=postgres",
                           f"--inputdir={build.SOURCE}", f"--outputdir={tmp_path}", script],
                          env=os.environ | variables, check=False)
    assert done.returncode == 0, (tmp_path / "regression.diffs").read_text(encoding="utf-8")
