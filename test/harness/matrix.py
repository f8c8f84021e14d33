"""Prints the result of a test matrix."""


def table(cells):
    """cells: {(row, column): text}. Returns a Markdown table."""
    rows, columns = (list(dict.fromkeys(key[side] for key in cells)) for side in (0, 1))
    lines = [["", *columns], ["---"] * (len(columns) + 1), *([row, *(cells[row, column] for column in columns)] for row in rows)]
    return "\n    ".join(f"| {' | '.join(line)} |" for line in lines)
