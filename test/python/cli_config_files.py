"""The configuration as people save it gives the same document, or a message that names the cause."""

import importlib
import itertools
import json

import pytest
import yaml

from outbox_relay.cli.config import files, yaml_format
from outbox_relay.cli.config.document import MAX_SIZE, Document, escape_variables
from outbox_relay.cli.json_text import to_json

YAML = """---
webhooks:   # comment
  no: &shared
    workspace_id: 007
    ca: |
      é😀
      ```
      // a:\xa0b
  1.0: &derived {<<: *shared, workspace_id: 2027-01-01}
  1.10: {mirror: True, max_rate: 0.5, paused: Motif\xa0:\xa0travaux}
  '<<': {<<: [*derived, *shared], ca: <<, project_id: !!str 1}
---
"""
CA = "é😀\n```\n// a:\xa0b\n"
MEANT = {"webhooks": {"no": {"workspace_id": "007", "ca": CA}, "1.0": {"workspace_id": "2027-01-01", "ca": CA},
                      "1.10": {"mirror": True, "max_rate": 0.5, "paused": "Motif\xa0:\xa0travaux"},
                      "<<": {"workspace_id": "2027-01-01", "ca": "<<", "project_id": "1"}}}
MISTAKES = {
    "line 2, column 1: invalid YAML: found character": "a:\n\tsecret: hunter2",
    'line 3, column 1: duplicate key "no", first used in line 1': "no: hunter2\nb: 1\n'no': hunter2",
    "a.b: duplicate key": '{"a": {"b": "hunter2", "b": 2}}',
    "trailing commas": '{"a": "hunter2",}',
    "a: JSON has no NaN": '{"a": NaN}',
    "a: the text has a NUL": '{"a": "hunter2\\u0000"}',
    "not valid Unicode": '{"a": "\\ud800"}',
    "line 2: the text is not valid UTF-8": "a:\r\n b: é".encode("latin-1"),
    "characters are not allowed": "a: b".encode("utf-16-le"),
    "line 3: ": "a: b\nc: d\ne: hunter2\x1b",
    "line 2, column 1: U+00A0": "a:\n\xa0\xa0b: c",
    "line 2: U+2028": "a: b\nc: hunter2\u2028d: e",
    "line 1, column 4: U+FEFF": "a: \ufeffhunter2",
    "Begin a comment with #": "a:\n b: https://hunter2\n // c\n d: 1",
    "line 1, column 9: invalid JSON": '{"a": 1 /* hunter2 */}',
    "line 1, column 1: invalid YAML": '```json\n{"a": "hunter2"}\n```\n',
    "line 3, column 3: U+00A0": "a:\n b:\n  url:\xa0hunter2",
    "line 1, column 6: invalid JSON": '{"a":\xa0"hunter2"}',
    "line 1, column 4: U+200B": "a: \u200bhunter2",
    "U+201C is a typographic quote": "a: “hunter2”",
    "duplicate anchor": "a: &hunter2 b\nc: &hunter2 d",
    "unknown escape character": 'a: "\\hunter2"',
    "line 1, column 9: this value has different meanings": "paused: no",
    "quoted scalar at line 1": 'a: "hunter2\nb: c',
    "undefined tag handle": "a: !hunter2!x",
    "tags are not": "a: !hunter2",
    "begins with *": "a: *hunter2",
    "begins with &": "a: &hunter2",
    "no earlier value": "a: &a [*a]",
    "space after the colon": "a: {secret:hunter2}",
    "line 2, column 2: this key has no value": "a:\n event_types:\n b: 1",
    "secret: this looks like a variable": "webhooks: {a: {secret: $HUNTER}}",
    "headers.A: this looks like a variable": "webhooks: {a: {headers: {A: Bearer $(HUNTER)}}}",
    "a key cannot contain a variable": "webhooks:\n ${NAME}: {}",
    "a key must be text": "a: {{ hunter2 }}",
    "expected a mapping or list of mappings for merging": "<<: hunter2",
    "line 3, column 1: a second document": "a: b\n---\nc: d",
    "no sections": "# nothing\n",
    "a.b: the environment variable OUTBOX_UNSET is not set": "a:\n b: ${OUTBOX_UNSET}",
    "invalid reference": "a: ${X:-hunter2}",
    "line 1, column 104: the configuration is nested": "a: " + "[" * 100_000,
    "100 levels": '{"a":' * 100_000,
    "Each use of an alias counts": f"a0: &a0 {'x' * 1000}\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60)),
    "Each use of an alias or variable": f"a: &a {'x' * 10_000}\nb: [{'*a, ' * 1000}]",
    "line 18, column 17: the configuration has more":
        "a0: &a0 {a: 1}\n" + "".join(f"a{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(60)),
    "more than 8 MB": "#" * (MAX_SIZE + 1),
}


@pytest.fixture(autouse=True, params=["libyaml", "python"])
def parser(request):
    """PyYAML can be installed without libyaml."""
    with pytest.MonkeyPatch.context() as patch:
        if request.param == "python":
            patch.delattr(yaml, "CSafeLoader")
        importlib.reload(yaml_format)
    yield
    importlib.reload(yaml_format)


def test_the_format_the_encoding_and_the_line_ends_make_no_difference(tmp_path):
    encodings = [("", "utf-8"), *(("\ufeff", name) for name in ("utf-8", "utf-16-le", "utf-16-be"))]
    for text, end, (mark, encoding) in itertools.product([YAML, json.dumps(MEANT, indent="\t")], ["\n", "\r\n", "\r"], encodings):
        (tmp_path / "file").write_bytes((mark + text.replace("\n", end)).encode(encoding))
        assert json.loads(to_json(Document(files.load(str(tmp_path / "file"))).content)) == MEANT


@pytest.mark.parametrize("message", MISTAKES)
def test_a_mistake_is_named_without_its_value_before_connecting(command, tmp_path, message):
    content = MISTAKES[message]
    (tmp_path / "file").write_bytes(content if isinstance(content, bytes) else content.encode())
    assert message in command.error("config", "apply", tmp_path / "file") and "hunter2" not in command.errors


def test_any_text_is_read_as_it_was_written():
    pieces = ["", "nO", "tRue", "~", "1", "1.0", "e3", "<<", "$", "${A}", " ", "\n", "\r", "\t", ": ", "#", "*", "\x85", "“", "---",
              "\xa0", "```", "//"]
    texts = {"schemas": {first + second: first + second for first in pieces for second in pieces}}
    assert Document(yaml_format.load(yaml_format.dump(escape_variables(texts)).encode())).content == texts
