"""A callback for the LiteLLM proxy that bills each team's calls, and enforces monthly budgets.

Invariant: no id comes from a provider or a caller, and usage is billed once, in whichever order the hooks fire.
A call that is served without usage is logged. A team's key reaches only the handlers that are listed here.
"""

# The version is checked before LiteLLM is imported.
# ruff: noqa: E402

from __future__ import annotations

import asyncio
import contextlib
import importlib.metadata
import json
import logging
import math
import os
import uuid
from datetime import datetime, timezone
from decimal import Decimal
from typing import Any

# Another version may lack the internals below, or keep their names and serve calls without billing them.
TESTED_LITELLM = "1.108.22"
if (installed := importlib.metadata.version("litellm")) != TESTED_LITELLM:
    raise RuntimeError(
        f"Headcount's callback is tested only with LiteLLM {TESTED_LITELLM}, but {installed} is installed. "
        f"Run: pip install 'litellm[proxy]=={TESTED_LITELLM}'"
    )

import anyio
import litellm
from fastapi import HTTPException, Request
from headcount import AsyncClient, HeadcountError, Limit, LimitExceeded, Reservation, SpendError
from litellm.constants import UI_SESSION_TOKEN_TEAM_ID
from litellm.integrations.custom_logger import CustomLogger
from litellm.proxy import proxy_server
from litellm.proxy.auth.route_checks import RouteChecks
from litellm.proxy.common_request_processing import ProxyBaseLLMRequestProcessing
from litellm.responses.streaming_iterator import priced_partial_on_disconnect

# The estimate of a call.
BYTES_PER_TOKEN = 4
MEDIA_TOKENS = 1000
DEFAULT_OUTPUT_TOKENS = 4096
PROMPT_FIELDS = ("messages", "input", "prompt", "system", "instructions", "tools", "contents")
OUTPUT_FIELDS = ("max_tokens", "max_completion_tokens", "max_output_tokens")
# How long a reservation waits for LiteLLM's report after its request has ended. A later report is still billed.
REPORT_WAIT_S = 10
# How long a spend is retried, and how long a shutdown tries to deliver the spool.
RETRY_S = 5
DEFAULT_DEADLINE_MS = 5000
# The field of LiteLLM's metadata by which the hooks find a call.
CALL_KEY = "headcount_call"
# The field in which the router notes the `model_name` that it chose. The request may have used an alias.
MODEL_KEY = "deployment_model_name"
# What a team's key may call, as modules or functions under `litellm.proxy`. Paths would not do: a handler has several,
# and a pass-through route can take any of them.
TEAM_HANDLERS = {
    # These are billed.
    "proxy_server.chat_completion",
    "proxy_server.completion",
    "proxy_server.embeddings",
    "anthropic_endpoints.endpoints.anthropic_response",
    "response_api_endpoints.endpoints.responses_api",
    # A stored response was billed when it was made.
    "response_api_endpoints.endpoints.get_response",
    "response_api_endpoints.endpoints.get_response_input_items",
    "response_api_endpoints.endpoints.delete_response",
    # These call no provider.
    "proxy_server.model_list",
    "proxy_server.model_info",
    "proxy_server.model_info_v1",
    "proxy_server.model_info_v2",
    "proxy_server.model_group_info",
    "management_endpoints.internal_user_endpoints",
    "management_endpoints.key_management_endpoints",
    "management_endpoints.team_endpoints",
    "spend_tracking.spend_management_endpoints",
}
# The calls that must name a model, as opposed to those about a stored response.
MODEL_CALLS = ("acompletion", "atext_completion", "aembedding", "anthropic_messages", "aresponses")
# LiteLLM's status for a call that `cancel_on_disconnect` has cancelled.
CALLER_LEFT = 499

log = logging.getLogger("headcount.litellm")
Json = dict[str, Any]
Amounts = dict[str, Decimal]


class Call:
    """One request of a team, with its reservation if the team has a budget."""

    def __init__(self, team: str, requested_model: str, call_type: str) -> None:
        self.team, self.requested_model, self.call_type = team, requested_model, call_type
        # The models that the router has tried, in order, except those that refused.
        self.attempts: list[str] = []
        self.block = contextlib.AsyncExitStack()
        self.reservation: Reservation | None = None
        self.ended = asyncio.Event()
        self.billed_at_failure: Amounts = {}
        self.has_usage = self.has_failed = self.has_streamed = False

    @property
    def model(self) -> str:
        return self.attempts[-1] if self.attempts else self.requested_model

    def warn_if_free(self) -> None:
        was_served = self.has_streamed or not self.has_failed
        if was_served and not self.has_usage:
            call = {"team": self.team, "model": self.model, "call_type": self.call_type}
            log.warning("a call ended without usage, and is free unless LiteLLM reports it later: %s", json.dumps(call))

    async def end(self) -> None:
        """Settle the reservation. This never suspends, so no other hook can interleave."""
        self.reservation = None
        self.ended.set()
        await self.block.aclose()


class Billing(CustomLogger):  # type: ignore[misc]
    """Ignores the log event of a failure, which also fires for an attempt that LiteLLM then retries."""

    def __init__(self, client: AsyncClient, budgets: dict[str, Limit | None], deadline: float, fail_open: bool) -> None:
        super().__init__()
        self._client, self._budgets = client, budgets
        self._options: Json = {"deadline": deadline, "fail_open": fail_open}
        self._calls: dict[str, Call] = {}
        # These are names of the proxy's configuration, so callers cannot add to them.
        self._unpriced_models: set[str] = set()
        # The event loop does not keep its tasks alive.
        self._cleanups: set[asyncio.Task[None]] = set()

    async def async_pre_call_hook(self, user_api_key_dict: Any, cache: Any, data: Json, call_type: str) -> None:
        team, model = user_api_key_dict.team_id, data.get("model")
        internal = metadata(data)
        # A caller can send this field too.
        for fields in internal:
            fields.pop(MODEL_KEY, None)
        if team and call_type in MODEL_CALLS and not isinstance(model, str):
            raise HTTPException(400, "A call without the name of a model cannot be billed. Set `model` to a string.")
        if not (team and internal and isinstance(model, str)):
            return
        check_billable(data, call_type)
        key = str(uuid.uuid4())
        for fields in internal:
            fields[CALL_KEY] = key
        call = self._calls[key] = Call(team, model, call_type)
        cleanup = asyncio.create_task(self._clean_up(key, asyncio.current_task()))
        self._cleanups.add(cleanup)
        cleanup.add_done_callback(self._cleanups.discard)
        if budget := self._budgets.get(team, self._budgets.get("*")):
            await self._reserve(call, estimate(data, call_type), budget)

    async def async_pre_call_deployment_hook(self, kwargs: Json, call_type: Any) -> None:
        if (call := self._find(kwargs)) and (model := routed_model(kwargs)):
            call.attempts.append(model)

    async def async_post_call_failure_deployment_hook(self, request_data: Json, *args: Any, **kwargs: Any) -> None:
        """Forget an attempt that failed before its stream began, so that no earlier stream is billed under its name."""
        if (call := self._find(request_data)) and call.attempts[-1:] == [routed_model(request_data)]:
            call.attempts.pop()

    async def async_log_success_event(self, kwargs: Json, response_obj: Any, start_time: Any, end_time: Any) -> None:
        report = kwargs["standard_logging_object"]
        known = self._find(kwargs["litellm_params"])
        if team := known.team if known else report["metadata"].get("user_api_key_team_id"):
            call = known or Call(team, report["model_group"] or report["model"], report["call_type"])
            used = amounts(report["total_tokens"], report["response_cost"])
            rest = {meter: max(it - call.billed_at_failure.pop(meter, 0), Decimal(0)) for meter, it in used.items()}
            model = routed_model(kwargs["litellm_params"])
            if model and used["tokens"] and not used["cost"] and not report.get("cache_hit"):
                self._warn_of_unpriced(model)
            await self._bill(call, model or call.model, rest)
            if not known:
                call.warn_if_free()

    async def async_post_call_failure_hook(self, request_data: Json, user_api_key_dict: Any, **kwargs: Any) -> None:
        if call := self._find(request_data) or forgotten_call(user_api_key_dict.team_id, request_data):
            call.has_failed = True
            caller_left = getattr(kwargs.get("original_exception"), "status_code", None) == CALLER_LEFT
            await self._bill_part(call, used_before_failure(request_data, caller_left))

    async def end_stream(self, request_data: Json, stream: object, caller_left: bool) -> None:
        """Bill a response that the provider broke off, which LiteLLM counts only if the caller leaves.

        For OpenAI's models, a stream of `/v1/messages` is a response too.
        """
        call = self._find(request_data)
        if not call:
            return
        call.has_streamed = True
        # The thread is for counting tokens. A complete stream has no part.
        if not caller_left and (part := await asyncio.to_thread(priced_partial_on_disconnect, stream)):
            if usage := part.event.response.usage:
                await self._bill_part(call, amounts(usage.total_tokens, part.cost))

    async def drain(self) -> None:
        """Wait for the reports of the last calls, and deliver the spool."""
        calls = list(self._calls.values())
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.gather(*(it.ended.wait() for it in calls)), REPORT_WAIT_S)
        for key in list(self._calls):
            await self._forget(key)
        try:
            await self._client.flush()
        except HeadcountError as error:
            log.warning("not all readings were delivered; keep the spool for the next start: %s", error)

    def _find(self, data: Json) -> Call | None:
        calls = (self._calls.get(str(it.get(CALL_KEY))) for it in metadata(data))
        return next(filter(None, calls), None)

    def _warn_of_unpriced(self, model: str) -> None:
        if model not in self._unpriced_models:
            self._unpriced_models.add(model)
            log.warning("LiteLLM has no price for %r, so its calls have the cost 0; configure its prices", model)

    async def _reserve(self, call: Call, tokens: int, budget: Limit) -> None:
        values, dimensions = {"tokens": tokens}, {"model": call.requested_model}
        try:
            block = self._client.reserve(call.team, values, dimensions=dimensions, limits=[budget], **self._options)
            call.reservation = await call.block.enter_async_context(block)
            # A call that ends without a report is free.
            call.reservation.set({"tokens": 0})
        except LimitExceeded as refusal:
            left = max(refusal.limits[0].remaining, 0)
            raise HTTPException(402, f"The call may use {tokens} tokens; the monthly budget has {left} left.") from None
        except SpendError as error:
            log.warning("the budget of %r cannot be checked: %s", call.team, error)
            raise HTTPException(503, "The monthly budget cannot be checked. Try again later.") from None
        except ValueError as error:
            raise HTTPException(400, f"The call's model or maximum of tokens is invalid: {error}") from None

    async def _bill_part(self, call: Call, used: Amounts) -> None:
        if not call.has_usage:
            call.billed_at_failure = used
            await self._bill(call, call.model, used)

    async def _bill(self, call: Call, model: str, used: Amounts) -> None:
        try:
            if any(used.values()):
                call.has_usage = True
                if call.reservation:
                    call.reservation.set(used, dimensions={"model": model})
                else:
                    await self._client.add_reading(call.team, uuid.uuid4(), used, dimensions={"model": model})
        except (HeadcountError, ValueError) as error:
            reading = {"tenant": call.team, "id": uuid.uuid4(), "values": used, "dimensions": {"model": model}}
            reading["time"] = datetime.now(timezone.utc).isoformat()
            log.error("a call is not billed (%s); post this reading: %s", error, json.dumps(reading, default=str))
        await call.end()

    async def _clean_up(self, key: str, request: asyncio.Task[Any] | None) -> None:
        if request:
            await asyncio.wait([request])
        await asyncio.sleep(REPORT_WAIT_S)
        await self._forget(key)

    async def _forget(self, key: str) -> None:
        """Also frees the reservation if LiteLLM has ended the request without any hook."""
        if call := self._calls.pop(key, None):
            call.warn_if_free()
            await call.end()


def check_route(team: str | None, route: str, request: Request | None) -> None:
    """Refuse a team every route that is not known to be billed or free. A WebSocket has no handler here."""
    # A login to LiteLLM's admin UI gets a key of this team, which is no customer.
    if not team or team == UI_SESSION_TOKEN_TEAM_ID:
        return
    handler = request.scope.get("endpoint") if request else None
    # A middleware authenticates Prometheus, before any handler is chosen.
    if handler is None and route.rstrip("/") == "/metrics":
        return
    module = getattr(handler, "__module__", "").removeprefix("litellm.proxy.")
    if TEAM_HANDLERS.isdisjoint([module, f"{module}.{getattr(handler, '__name__', '')}"]):
        raise HTTPException(
            403,
            f"Calls to {route} cannot be billed, so a team's key may not make them. "
            "Use /v1/chat/completions, /v1/completions, /v1/messages, /v1/responses or /v1/embeddings.",
        )


def check_billable(data: Json, call_type: str) -> None:
    # LiteLLM would ask every model, and report only one answer.
    if "," in data["model"] and call_type == "acompletion":
        raise HTTPException(400, "A call to several models cannot be billed. Send one call for each model.")
    # LiteLLM would report the usage at each fetch of the result, and never without a fetch.
    if data.get("background") and "responses" in call_type:
        raise HTTPException(400, "A response in the background cannot be billed. Leave out `background`.")
    # LiteLLM would report no usage if the caller leaves, and with some models none at all.
    if data.get("stream") and call_type == "atext_completion":
        raise HTTPException(400, "A stream of /v1/completions cannot be billed. Use /v1/chat/completions.")


def metadata(data: Json) -> list[Json]:
    """Return LiteLLM's own metadata. On some routes, `metadata` is the caller's and goes to the provider."""
    candidates = data.get("litellm_metadata"), data.get("metadata")
    return [it for it in candidates if isinstance(it, dict) and "user_api_key_team_id" in it]


def routed_model(data: Json) -> str | None:
    return next((str(it[MODEL_KEY]) for it in metadata(data) if it.get(MODEL_KEY)), None)


def forgotten_call(team: str | None, data: Json) -> Call | None:
    """After a caller has left, LiteLLM may read on for longer than `REPORT_WAIT_S`, until the provider fails."""
    model = routed_model(data)
    return Call(team, model, str(data.get("call_type"))) if team and model else None


def used_before_failure(data: Json, caller_left: bool) -> Amounts:
    usage, cost = data.get("combined_usage_object"), data.get("response_cost")
    # A caller's field of this name is no `Usage`. LiteLLM also counts the prompt of a refused call, at no cost.
    # The prompt of a cancelled call has no cost either if the model has no price, but the provider has read it.
    if isinstance(usage, litellm.Usage) and (usage.completion_tokens or cost or caller_left):
        return amounts(usage.total_tokens, cost)
    return {}


def amounts(tokens: int | None, cost: float | None) -> Amounts:
    return {"tokens": Decimal(tokens or 0), "cost": Decimal(str(cost or 0))}


def estimate(data: Json, call_type: str) -> int:
    """Return the tokens to reserve: roughly the prompt, plus the most output."""
    prompt = prompt_tokens([data.get(field) for field in PROMPT_FIELDS])
    default = 0 if "embedding" in call_type else DEFAULT_OUTPUT_TOKENS
    output = max(positive(data.get(field)) for field in OUTPUT_FIELDS) or default
    return max(1, prompt + output * (positive(data.get("n")) or 1))


def positive(number: object) -> int:
    """Return the number rounded up, or 0 if it is invalid. Some providers also take "100" and 100.0."""
    try:
        return max(0, math.ceil(float(str(number))))
    except (ValueError, OverflowError):
        return 0


def prompt_tokens(part: object, field: str = "") -> int:
    if isinstance(part, dict):
        return sum(prompt_tokens(it, name) for name, it in part.items())
    if isinstance(part, list):
        return sum(map(prompt_tokens, part))
    if not isinstance(part, str):
        return int(part is not None)
    # Counted as text, one image in base64 could exceed a whole budget.
    if field in ("url", "image_url", "data", "file_data"):
        return MEDIA_TOKENS
    return math.ceil(len(part.encode(errors="replace")) / BYTES_PER_TOKEN)


def parse_budgets(text: str, tz: str) -> dict[str, Limit | None]:
    try:
        budgets = json.loads(text)
    except ValueError:
        budgets = None
    if not isinstance(budgets, dict) or not all(it is None or (type(it) is int and it >= 0) for it in budgets.values()):
        raise ValueError('HEADCOUNT_BUDGETS must be JSON with whole numbers of tokens, such as {"acme": 1000000}')
    return {team: None if it is None else Limit.monthly("tokens", it, tz=tz) for team, it in budgets.items()}


def install() -> Billing:
    settings = os.environ
    if not (settings.get("HEADCOUNT_URL") and settings.get("HEADCOUNT_SPOOL")):
        raise ValueError("set HEADCOUNT_URL, and set HEADCOUNT_SPOOL to a folder that survives restarts")
    fail_open = settings.get("HEADCOUNT_FAIL_OPEN", "false")
    if fail_open not in ("true", "false"):
        raise ValueError("HEADCOUNT_FAIL_OPEN must be true or false")
    deadline_ms = positive(settings.get("HEADCOUNT_DEADLINE_MS", DEFAULT_DEADLINE_MS))
    if not deadline_ms:
        raise ValueError("HEADCOUNT_DEADLINE_MS must be a number above 0")
    budgets = parse_budgets(settings.get("HEADCOUNT_BUDGETS", "{}"), settings.get("HEADCOUNT_BUDGET_TZ", "UTC"))
    client = AsyncClient(
        settings["HEADCOUNT_URL"].split(","),
        key=settings.get("HEADCOUNT_KEY"),
        spool=settings["HEADCOUNT_SPOOL"],
        retry_for=RETRY_S,
    )
    callback = Billing(client, budgets, deadline_ms / 1000, fail_open == "true")
    # Otherwise a caller's `"no-log": true` makes the call free.
    litellm.global_disable_no_log_param = True
    hook_routes()
    hook_shutdown(callback)
    hook_stream_ends(callback)
    return callback


def hook_routes() -> None:
    """Many routes skip LiteLLM's hook before a call. This check follows every kind of authentication."""
    should_call_route = RouteChecks.should_call_route

    def check_and_continue(route: str, valid_token: Any, request: Request | None = None) -> Any:
        check_route(valid_token.team_id, route, request)
        return should_call_route(route=route, valid_token=valid_token, request=request)

    RouteChecks.should_call_route = staticmethod(check_and_continue)


def hook_shutdown(callback: Billing) -> None:
    """LiteLLM has no hook for its shutdown, and reports the usage of its last calls only after they have ended."""
    shut_down = proxy_server.proxy_shutdown_event

    async def drain_and_shut_down(*args: Any, **kwargs: Any) -> None:
        await callback.drain()
        await shut_down(*args, **kwargs)

    proxy_server.proxy_shutdown_event = drain_and_shut_down


def hook_stream_ends(callback: Billing) -> None:
    """LiteLLM's own hook for streams would not get the provider's stream if a guardrail came first."""
    finalize = ProxyBaseLLMRequestProcessing.finalize_streaming_generator_cleanup

    async def bill_and_finalize(**kwargs: Any) -> None:
        try:
            # A caller who hangs up on the error must not cancel the billing.
            with anyio.CancelScope(shield=True):
                await callback.end_stream(kwargs["request_data"], kwargs["response"], kwargs["client_disconnected"])
        finally:
            await finalize(**kwargs)

    ProxyBaseLLMRequestProcessing.finalize_streaming_generator_cleanup = staticmethod(bill_and_finalize)


billing = install()
