"""The platform table says "pass" only if test/run has passed."""

import pytest

from harness import platform_table

TESTS = "All 48 tests passed.\n== regress: passed in 15 s ==\n600 passed, 2 skipped in 400.12s\n== servers: passed in 401 s ==\n"


@pytest.mark.parametrize("output, result", [
    (TESTS + "== 2 passed, 0 failed in 416 s ==\n", "pass"),
    ("error: no member named 'x'\n== unit: FAILED in 9 s ==\n" + TESTS + "== 2 passed, 1 failed in 425 s ==\n", "fail"),
    (TESTS, "fail"),                                                                # interrupted
    ("== build: passed in 2 s ==\n== 1 passed, 0 failed in 2 s ==\n", "fail"),      # no test ran
], ids=["passed", "not compiled", "interrupted", "no tests"])
def test_the_row_has_the_result_of_the_whole_run(tmp_path, monkeypatch, output, result):
    page, log = tmp_path / "platforms.md", tmp_path / "tests.log"
    page.write_text("| Debian | Tests |\n|---|---|\n| bookworm | old |\n", encoding="utf-8")
    log.write_text(output, encoding="utf-8")
    monkeypatch.setattr(platform_table, "PAGE", page)
    assert platform_table.main(log, "bookworm") == (result == "fail")
    assert page.read_text(encoding="utf-8").splitlines()[2:] == [f"| bookworm | {result} |"]


def test_a_new_release_is_added_to_the_first_table(tmp_path):
    page = tmp_path / "platforms.md"
    page.write_text("| Debian |\n| bookworm |\n\n| Image |\n", encoding="utf-8")
    platform_table.write_row(page, "trixie", [])
    assert page.read_text(encoding="utf-8") == "| Debian |\n| bookworm |\n| trixie |\n\n| Image |\n"
