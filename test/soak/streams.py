"""Relays to Redis Streams, and their consumer."""

import json

RELAY = "r"     # the name that Redis.attach() gives it


class Stream:
    """Creates a relay with strict ordering that sends all events of a server to one stream, so that busy keys form runs."""

    def __init__(self, pg, redis, name):
        self._client = redis.client
        self._name = name
        redis.attach(pg, routing_key=name, ordering="strict")

    def take(self):
        """Removes the entries that have arrived. Returns their envelopes, each with its ordering key as `key`."""
        entries = self._client.xrange(self._name)
        if entries:
            self._client.xdel(self._name, *(entry for entry, _ in entries))
        return [json.loads(fields[b"body"]) | {"key": fields.get(b"key")} for _, fields in entries]


def transactions(redis):
    """Only runs are sent in transactions."""
    return redis.client.info("commandstats").get("cmdstat_exec", {"calls": 0})["calls"]
