"""Reads CSV and dates as spreadsheets and databases export them. An ambiguous value is an error, never a guess."""

import codecs
import csv
import io
import re
from contextlib import suppress
from datetime import datetime, timezone, tzinfo

# Separators become spaces before these formats are tried.
DATE_FORMATS = ["%Y %m %d", "%d %m %Y", "%m %d %Y", "%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y"]
TIME_FORMATS = ["%H:%M", "%H:%M:%S", "%H:%M:%S.%f", "%I:%M %p", "%I:%M:%S %p"]
DATE_AND_TIME = re.compile(r"(.*?)(?:[T ](\d\d?:[\d:.]+(?: [AP]M)?) ?(Z|UTC|[+-]\d\d(?::?\d\d)?)?)?", re.IGNORECASE)


def trim(cell: str) -> str:
    """Removes padding, and the quotes that `csv` keeps after padding, as in `a, "b"`."""
    quoted = re.fullmatch(r'\s+"(.*)"\s*', cell)
    return (quoted[1].replace('""', '"') if quoted else cell).strip()


def column_name(cell: str) -> str:
    return trim(cell).lower().replace("canceled", "cancelled")


def read_table(content: bytes, required: list[str]) -> tuple[list[str], dict[int, list[str]]]:
    """The header, and the rows by line number. Skips titles above the header, repeated headers and empty rows."""
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_utf16 else "utf-8-sig", errors="replace")
    lines = io.StringIO(text, newline=None).readlines()
    for number, line in enumerate(lines, 1):
        for delimiter in ",;\t|":
            header = [column_name(cell) for cell in next(csv.reader([line], delimiter=delimiter))]
            if set(required) <= set(header):
                return header, read_rows(lines, number, header, delimiter)
    raise ValueError(f"the header is missing; save the file as CSV with the columns {', '.join(required)}")


def read_rows(lines: list[str], header_line: int, header: list[str], delimiter: str) -> dict[int, list[str]]:
    reader = csv.reader(lines[header_line:], delimiter=delimiter, strict=True)
    rows, number = {}, header_line + 1
    try:
        for cells in reader:
            if "".join(cells).strip() and [column_name(cell) for cell in cells] != header:
                rows[number] = cells
            number = header_line + reader.line_num + 1
    except csv.Error as error:
        # A stray quote swallows the following rows, which can belong to any customer.
        raise ValueError(f"line {number}: {error}; check the quotes") from None
    return rows


def interpretations(text: str, formats: list[str]) -> set[datetime]:
    found = set()
    for pattern in formats:
        with suppress(ValueError):
            found.add(datetime.strptime(text, pattern))
    return found


def parse_date(text: str, zone: tzinfo) -> datetime:
    """The local date, with its time of day if the text has one."""
    parts = DATE_AND_TIME.fullmatch(" ".join(text.split()))
    assert parts, "the pattern matches every line"
    day, clock, offset = parts.groups()
    day = re.sub(r"^(\d{4})(\d\d)(\d\d)$", r"\1 \2 \3", day)
    day = re.sub(r"[-/.,]|(?<=\d)(st|nd|rd|th)\b", " ", day).strip()
    days, times = interpretations(day, DATE_FORMATS), interpretations(clock or "0:00", TIME_FORMATS)
    if not days or not times:
        raise ValueError(f"cannot read {text!r} as a date; write YYYY-MM-DD")
    written = datetime.combine(min(days), min(times).time())
    if offset:
        written_zone = timezone.utc if offset.isalpha() else datetime.strptime(offset.ljust(5, "0"), "%z").tzinfo
        # An export may have added the offset to a plain date, so the date must be the same with and without it.
        with suppress(OverflowError):
            days.add(written.replace(tzinfo=written_zone).astimezone(zone))
    candidates = sorted({str(candidate.date()) for candidate in days})
    if len(candidates) > 1:
        raise ValueError(f"{text!r} is ambiguous; write {' or '.join(candidates)}")
    return written
