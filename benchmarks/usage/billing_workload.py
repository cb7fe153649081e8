"""The readings of `billing.py`, the answers that NumPy computes for them, and what a contender must offer.

Invariant: the readings, with their ids, depend only on their number, so both contenders get the same.
"""

import math
from collections.abc import Callable, Iterator
from datetime import datetime, timezone
from decimal import Decimal
from typing import NamedTuple, Protocol

import numpy as np
from meters import MODELS, columns, ndjson
from usage import DAY, Events, Numbers
from year import MONTH, START, ZIPF, draw

TENANTS = 200
# The users of the largest tenant. The others have fewer, in proportion to their readings.
USERS_MAX = 5_000
USERS_MIN = 10
DAYS = MONTH // DAY
DISTINCT_USERS = "input_tokens:distinct:user"
COST_UNIT = Decimal("0.0001")
# The default of Headcount's Python client.
CLIENT_BATCH_READINGS = 5_000
# The most spends in flight.
SPEND_CONNECTIONS = 16

# The tokens of each day, by tenant and month.
Page = Callable[[str, int], list[int]]


class Reading(NamedTuple):
    tenant: str
    id: str
    time: datetime
    tokens: int
    cost: Decimal
    model: str
    region: str
    user: str


class InvoiceLine(NamedTuple):
    tenant: str
    meter: str
    # Empty for distinct users.
    model: str
    month: datetime
    value: Decimal
    readings: int
    period_total: Decimal


def tenant_name(number: int) -> str:
    return f"t{number:06}"


def month_start(month: int) -> datetime:
    return datetime.fromtimestamp(START + month * MONTH, timezone.utc)


class Readings:
    """Readings of one month, as columns. Sets with different `series` have different ids."""

    def __init__(self, month: int, count: int, series: int) -> None:
        drawn = draw(month, count, TENANTS)
        self.ids_seed = 2 * series + 1
        # `columns` takes its seed from the first id.
        self.columns = columns(Events(np.full(count, 2 * series), drawn.tenants, drawn.times))[1:]
        users = np.maximum(USERS_MAX * np.arange(1, TENANTS + 1) ** -ZIPF, USERS_MIN).astype(np.int64)
        self.columns[-1] %= users[drawn.tenants]

    def bodies(self, pattern: str) -> Iterator[bytes]:
        return ndjson(pattern, self.columns, self.ids_seed)

    def objects(self) -> list[Reading]:
        """The readings as an application has them."""
        random = np.random.default_rng(self.ids_seed)
        return [
            Reading(
                tenant_name(tenant),
                random.bytes(16).hex(),
                datetime.fromtimestamp(time, timezone.utc),
                tokens,
                cost * COST_UNIT,
                f"model-{model}",
                f"region-{region}",
                f"user-{user:05}",
            )
            for tenant, time, tokens, cost, model, region, user in np.column_stack(self.columns).tolist()
        ]


def sums(keys: tuple[Numbers, Numbers], shape: tuple[int, int], weights: "Numbers | None" = None) -> Numbers:
    cells = np.bincount(np.ravel_multi_index(keys, shape), weights, math.prod(shape))
    return cells.astype(np.int64).reshape(shape)


class Month:
    """The expected totals of a month by tenant, and what closings have billed of them."""

    def __init__(self, number: int) -> None:
        self.number, self.start = number, month_start(number)
        self.tokens, self.cost, self.readings = np.zeros((3, TENANTS, MODELS), dtype=np.int64)
        self.daily_tokens = np.zeros((TENANTS, DAYS), dtype=np.int64)
        self.user_readings = np.zeros((TENANTS, USERS_MAX), dtype=np.int64)
        self.billed: dict[tuple[str, str, str], tuple[Decimal, int]] = {}

    def add(self, readings: Readings) -> None:
        tenant, time, tokens, cost, model, _, user = readings.columns
        for totals, weights in (self.tokens, tokens), (self.cost, cost), (self.readings, None):
            totals += sums((tenant, model), (TENANTS, MODELS), weights)
        self.daily_tokens += sums((tenant, (time - START) % MONTH // DAY), (TENANTS, DAYS), tokens)
        self.user_readings += sums((tenant, user), (TENANTS, USERS_MAX))

    def measures(self) -> Iterator[tuple[tuple[str, str, str], Decimal, int]]:
        for tenant in range(TENANTS):
            name, users = tenant_name(tenant), self.user_readings[tenant]
            yield (name, DISTINCT_USERS, ""), Decimal(int(np.count_nonzero(users))), int(users.sum())
            for model in range(MODELS):
                count = int(self.readings[tenant, model])
                yield (name, "input_tokens", f"model-{model}"), Decimal(int(self.tokens[tenant, model])), count
                yield (name, "cost", f"model-{model}"), int(self.cost[tenant, model]) * COST_UNIT, count

    def close(self) -> list[InvoiceLine]:
        """The lines for what was added since the previous call."""
        lines = []
        for key, total, count in self.measures():
            billed_total, billed_count = self.billed.get(key, (Decimal(0), 0))
            if (total, count) != (billed_total, billed_count):
                lines.append(InvoiceLine(*key, self.start, total - billed_total, count - billed_count, total))
            self.billed[key] = total, count
        return lines


class Contender(Protocol):
    """Every write is durable when its call returns. Months are counted from 0."""

    def load_history(self, readings: Readings) -> None:
        """Stores the first month, in any way."""

    def ingest(self, readings: Readings) -> float:
        """Stores the readings that are new. Returns the seconds, without making the bodies."""

    def add_each(self, readings: list[Reading]) -> None:
        """Stores the readings through the Python client."""

    def settle(self) -> None:
        """Finishes the background work."""

    def data_bytes(self) -> int:
        """The disk space without the closings."""

    def books_bytes(self) -> int:
        """The disk space of the closings."""

    def limit_totals(self, month: int) -> list[int]:
        """The tokens that count towards each tenant's limit."""

    def usage_page(self, tenant: str, month: int) -> list[int]:
        """The tokens of each day."""

    def page_from_daily_totals(self) -> Page:
        """Builds a table of daily totals, unless the contender keeps summaries by itself."""

    def spend(self, reading: Reading, maximum: int) -> bool:
        """Whether the reading fits the monthly limit on tokens, and so is stored. Threads may call it."""

    def start_seat_limit(self, tenant: str, month: int) -> int:
        """Begins to limit the tenant's distinct users, which needs a scan of the month. Returns their number."""

    def close(self, month: int) -> None:
        """Closes the month, with adjustments of the earlier ones."""

    def close_with_evidence(self, month: int) -> None:
        """Closes the month, and also keeps a compressed copy of each newly billed reading."""

    def evidence_count(self, month: int) -> int:
        """The number of readings that the month's closing has kept."""

    def invoice_lines(self) -> list[InvoiceLine]:
        """The lines of the latest closing."""

    def reopen(self, month: int) -> None:
        """Deletes the month's closing, which is the latest."""

    def back_up(self) -> None:
        """Writes a whole backup to the same disk, in place of any earlier one."""

    def expire(self, month: int) -> None:
        """Deletes the readings of the month, which is the earliest, and removes them from the files."""
