"""Client for Headcount, which counts distinct items per tenant, exactly."""

from ._client import AsyncClient, Client
from ._types import (
    Bucket,
    DeliveryError,
    Failure,
    HeadcountError,
    InexactError,
    Item,
    KeptError,
    Lookup,
    MeterBucket,
    MeterGroup,
    MeterNames,
    MeterUsage,
    MeterValue,
    Reading,
    ReadingLookup,
    RequestError,
    SpoolError,
    TenantCount,
    Usage,
)

__version__ = "0.3.0"
__all__ = [
    "AsyncClient",
    "Bucket",
    "Client",
    "DeliveryError",
    "Failure",
    "HeadcountError",
    "InexactError",
    "Item",
    "KeptError",
    "Lookup",
    "MeterBucket",
    "MeterGroup",
    "MeterNames",
    "MeterUsage",
    "MeterValue",
    "Reading",
    "ReadingLookup",
    "RequestError",
    "SpoolError",
    "TenantCount",
    "Usage",
]
