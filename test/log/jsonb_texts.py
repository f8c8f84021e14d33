"""The extension's own conversions between JSON text and jsonb give exactly what the server's do."""

import json
import random

from harness import seeds

STRINGS = ["", "a", "é😀", '"\\/\b\f\n\r\t', "\x01\x1f\x7f", "x" * 15, "x" * 16 + '"', "y" * 40 + "\n" + "y" * 17]
NUMBERS = ["0", "-0", "-1.50", "1e3", "1E-2", "2e+1", "123456789012345678901234567890.5"]
CORNERS = ['{"a": 1, "a": 2}', '{"a": "\\u00e9\\ud83d\\ude00"}', '{"a": "\\u0000"}', '{"a": 1e1000000}', '{"a": 01}', '{"a": 1.}',
           '{"a": -}', '{"a": [1,]}', '{"a": 1,}', '{"a": truex}', '{"a": "\\', '{"a": "\t"}', "{} x", "", "1", '"a"', "[[]]",
           '{"a":' * 100 + "1" + "}" * 100, '{"a": ' + "[" * 100_000]
OUTCOME = """
    CREATE FUNCTION outcome(input text, is_ours boolean) RETURNS text LANGUAGE plpgsql AS $$
    DECLARE
        value jsonb;
    BEGIN
        value := CASE WHEN is_ours THEN probe_jsonb(input) ELSE input::jsonb END;
        RETURN pg_column_size(value) || ' ' || value;
    EXCEPTION WHEN OTHERS THEN
        RETURN SQLERRM;
    END $$"""


def random_json(chance, depth=0):
    def space():
        return chance.choice(["", "", " ", "\n\t\r "])

    kind = chance.choice("o" if depth == 0 else "oasnw" if depth < 4 else "snw")
    if kind == "s":
        return json.dumps(chance.choice(STRINGS), ensure_ascii=False)
    if kind in "nw":
        return chance.choice(NUMBERS if kind == "n" else ["true", "false", "null"])
    keys = chance.sample([*STRINGS, *"bcdefghijklmnop", "ab", "ba"], chance.choice([0, 1, 3, 20 if depth == 0 else 2]))
    items = [(f"{json.dumps(key, ensure_ascii=False)}{space()}:" if kind == "o" else "") + space() + random_json(chance, depth + 1)
             for key in keys]
    return ("{%s}" if kind == "o" else "[%s]") % (space() + f"{space()},{space()}".join(items) + space())


def damaged(chance, text):
    place = chance.randrange(len(text))
    return text[:place] + chance.choice(["", *'"\\{}[],:-.e0 u\n']) + text[place + chance.randint(0, 1):]


def test_a_handler_gets_the_jsonb_or_the_error_that_the_server_would_make(log):
    chance = random.Random(seeds.chosen())
    texts = [random_json(chance) for _ in range(1000)]
    texts += [damaged(chance, text) for text in texts * 3] + CORNERS
    log.execute(OUTCOME)
    assert log.execute("SELECT t FROM unnest(%s::text[]) AS t WHERE outcome(t, true) <> outcome(t, false)", (texts,)) == []


def test_a_payload_is_printed_as_the_server_prints_jsonb(log):
    chance = random.Random(seeds.chosen())
    texts = [random_json(chance, depth) for depth in (0, 1) * 500] + ["[[], {}, [[1]], {\"a\": {}}]", "null"]
    log.execute("SELECT count(outbox.emit('t', t::jsonb)) FROM unnest(%s::text[]) AS t", (texts,))
    assert (log.execute("SELECT payload::text FROM outbox.event ORDER BY id")
            == log.execute("SELECT t::jsonb::text FROM unnest(%s::text[]) AS t", (texts,)))
