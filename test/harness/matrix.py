"""Prints the result of a test matrix."""


def table(cells):
    """cells: {(row, column): text}. Returns a Markdown table."""
    rows, columns = (list(dict.fromkeys(key[side] for key in cells)) for side in (0, 1))
    lines = [["", *columns], ["---"] * (len(columns) + 1), *([row, *(cells[row, column] for column in columns)] for row in rows)]
    return "\n    ".join(f"| {' | '.join(line)} |" for line in lines)


def with_remarks(cells):
    """cells: (row, column, text, remarks). Returns the table, and below it the remarks of each cell."""
    cells = sorted(cells, key=lambda cell: cell[0])
    lines = [f"{row}, {column}: {remark}" for row, column, _, remarks in cells for remark in remarks]
    return "\n".join(["    " + table({(row, column): text for row, column, text, _ in cells}), "", *lines])
