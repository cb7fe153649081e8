"""The Python client's fast paths for readings, each against the plain way, on seeded input."""

import textwrap
from collections.abc import Callable
from pathlib import Path

import pytest
from harness import PYTHON, run


@pytest.fixture
def offline(app: Path) -> Callable[[str], object]:
    """Runs Python code that needs no service."""
    return lambda code: run(PYTHON, "-c", textwrap.dedent(code), cwd=app)


def test_exact_types_are_checked_like_their_subclasses(offline: Callable[[str], object]) -> None:
    # An instance of a subclass takes no fast path.
    offline(r"""
        import random
        from decimal import Decimal
        from headcount._readings import amounts

        seeded = random.Random(1)
        SUBCLASSES = {kind: type(kind.__name__, (kind,), {}) for kind in (str, int, float, Decimal)}

        def digits(*lengths):
            return "".join(seeded.choices("0123456789", k=seeded.choice(lengths)))

        def number():
            text = seeded.choice(["", "", "-", "+"]) + digits(0, 1, 2, 19, 20, 21)
            text += seeded.choice(["", "." + digits(0, 1, 12, 100, 101, 1003, 1024)])
            text += seeded.choice(["", "", "", "e" + digits(0, 1, 2), "E-" + digits(1), "\n", "_0", "١"])
            try:
                return seeded.choice(list(SUBCLASSES))(text)
            except (ValueError, ArithmeticError):
                return seeded.choice([text, text, 10**20 - 1, 10**20, -(10**20), float("inf"), Decimal("NaN")])

        def text(*lengths):
            odd = seeded.choice(["", "", "", *"\0\n\x85\ud800:. "])
            return seeded.choice("aé€😀") * seeded.choice(lengths) + odd

        def outcome(meter, value, name, dimension):
            try:
                result = amounts({meter: value}, None, {name: dimension}, 0)
            except ValueError as error:
                return str(error)
            return result.values, result.dimensions

        accepted = 0
        for _ in range(10_000):
            given = [text(0, 1, 16, 17, 64), number(), text(0, 1, 32, 33), text(0, 1, 127, 128, 129, 171, 512, 513)]
            for n in range(4):
                case = ["cost", 1, "model", "small"]
                case[n] = given[n]
                plain = outcome(*(SUBCLASSES[type(it)](it) for it in case))
                assert outcome(*case) == plain, case
                accepted += isinstance(plain, tuple)
        assert 10_000 < accepted < 30_000, accepted
    """)


def test_names_that_compare_equal_keep_their_spelling(offline: Callable[[str], object]) -> None:
    offline("""
        from headcount._readings import name

        class Caseless(str):
            def __eq__(self, other):
                return self.lower() == other.lower()
            def __hash__(self):
                return hash(self.lower())

        assert [name(Caseless(it)) for it in ("cost", "COST")] == ["cost", "COST"]
    """)


def test_a_record_is_posted_as_it_was_written(offline: Callable[[str], object]) -> None:
    offline(r"""
        import json, random, zlib
        from headcount import _records
        from headcount._delivery import line

        seeded = random.Random(2)

        def text():
            return "".join(seeded.choices('aaabbb,:{}"\\/ \n\0\x7fé😀\ud800', k=seeded.randrange(3)))

        def texts():
            return {text(): text() for _ in range(seeded.randrange(3))}

        def read(*items):
            rows, damaged = _records.decode(b"".join(b"\n%08x %b\n" % (zlib.crc32(it), it) for it in items))
            return [(*row[:2], row[2].time, line(row).encode()) for row in rows], damaged

        for _ in range(500):
            item = {"tenant": text(), "id": text(), "time": text(), "values": texts(), "dimensions": texts()}
            whole = json.dumps({**item, "revision": str(seeded.choice([0, 7, 2**63 - 1]))}).encode()
            posted = item["tenant"], item["id"], item["time"], whole
            assert read(whole, whole) == ([posted, posted], 0)
            # A record that is not one item must neither stop the others, nor pair them with the wrong texts.
            for other in b"", b"7", b"[]", b"{}", b"\xff", whole[: seeded.randrange(len(whole))], whole + b"," + whole:
                assert read(other, whole) == ([posted], 1), other
    """)


def test_a_failure_has_the_whole_reading(python: Callable[[str], object], tmp_path: Path) -> None:
    python(f"""
        import unittest
        from datetime import datetime, timezone

        too_early = datetime(1970, 1, 2, tzinfo=timezone.utc)
        for client in (client, Client(url, spool={str(tmp_path)!r})):
            client.add_reading("a", "é", {{"cost": 0.5, "tokens": 7}}, too_early, {{"model": "😀", "tier": 2}}, 3)
            with unittest.TestCase().assertRaises(DeliveryError) as raised:
                client.flush()
            values, dimensions = {{"cost": "0.5", "tokens": "7"}}, {{"model": "😀", "tier": "2"}}
            assert [it.reading for it in raised.exception.failures] == [
                Reading("a", "é", values, too_early, dimensions, 3)
            ]
    """)
