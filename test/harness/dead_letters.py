"""Makes failing events dead letters, without the hour that their attempts take."""

from harness.waiting import wait_until

PARKED = {"relay": "parked", "inbox": "inbox_parked"}


def leave_one_attempt(pg, kind, name):
    """Makes the failed events due for the last of their 20 attempts."""
    pg.execute(f"""SELECT outbox.retry_now('{kind}', '{name}');
                   UPDATE outbox.{PARKED[kind]} SET attempts = 19
                    WHERE state = 'parked' AND attempts > 0
                      AND {kind}_id = (SELECT {kind}_id FROM outbox.{kind} WHERE name = '{name}')""")


def wait_dead(pg, kind, name, count=1, succeed=None):
    """If several keys fail, that is an outage, in which nothing dies. `succeed` is then SQL that emits events that do not fail."""
    def are_dead():
        if pg.value("SELECT count(*) FROM outbox.dead_letters WHERE kind = %s AND name = %s", (kind, name)) >= count:
            return True
        if succeed:
            pg.execute(succeed)
        leave_one_attempt(pg, kind, name)
        return False

    wait_until(are_dead, 60, f"{kind} {name} has {count} dead letters")
