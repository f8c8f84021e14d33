"""A client for e2e/consumers/receive_drivers.py: receive.py DRIVER QUERY READING ACKNOWLEDGEMENT"""

import asyncio
import sys

import asyncpg
import psycopg


def with_psycopg(query, reading, acknowledgement):
    connection = psycopg.connect()
    while True:
        with connection.cursor("batch" if reading == "cursor" else "") as cursor:
            cursor.execute(query)
            rows = cursor.fetchall() if reading == "all" else cursor.fetchmany(5)
        connection.execute(acknowledgement.replace("$1", "%s"), ([row[0] for row in rows],))
        connection.commit()


async def with_asyncpg(query, reading, acknowledgement):
    connection = await asyncpg.connect()
    while True:
        async with connection.transaction():
            if reading == "cursor":
                rows = await (await connection.cursor(query)).fetch(5)
            else:
                rows = await connection.fetch(query) if reading == "all" else [await connection.fetchrow(query)]
            await connection.execute(acknowledgement, [row[0] for row in rows if row])


if __name__ == "__main__":
    with_psycopg(*sys.argv[2:]) if sys.argv[1] == "psycopg" else asyncio.run(with_asyncpg(*sys.argv[2:]))
