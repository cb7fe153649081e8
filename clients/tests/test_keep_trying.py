"""The options `keep_trying` and `block` of the clients for Python and TypeScript."""

import pytest
from harness import WAIT_MAX_S, answer, until

DOWN = [answer(503)] * 10_000


@pytest.fixture(params=["python", "asyncio", "typescript"])
def client(request, launch):
    return launch(request.param)


def test_items_outlast_retry_for_and_a_full_queue_raises(client, proxy, service):
    proxy.faults = [answer(404, text="<html>"), *DOWN]
    client.open(proxy, keep_trying=True, block=False, retry_for=0, max_pending=2)
    assert client("add", "a", "1") is None
    assert client("flush") == {"kept": ["1"]}
    assert client("add", "a", "2") is None
    assert client("add", "a", "3") == {"undelivered": [["3", True]]}
    assert client("count", "a") == {"kept": ["1", "2"]}
    proxy.faults = []
    until(lambda: service.count("a") == 2)
    assert client("flush") is None


def test_a_full_queue_close_and_the_exit_give_up(client, proxy):
    proxy.faults = list(DOWN)
    client.open(proxy, keep_trying=True, retry_for=0, max_pending=2)
    results = [client("add", "a", id) for id in "123"] + [client("close")]
    given_up = [id for result in results if result for id, _ in result["undelivered"]]
    assert sorted(given_up) == ["1", "2", "3"]
    client.open(proxy, keep_trying=True, retry_for=0)
    client("add", "a", "4")
    assert client("flush") == {"kept": ["4"]}
    client.stdin.close()
    assert client.wait(WAIT_MAX_S) == 0


def test_an_erasure_discards_what_is_kept(client, proxy):
    proxy.faults = [lambda forward: answer(404)(forward) if proxy.seen[-1].path == "/items" else forward()] * 10_000
    client.open(proxy, keep_trying=True)
    for tenant in "ab":
        client("add", tenant, tenant)
    assert (client("erase", "a"), client("reopen", "a"), client("flush")) == (None, True, {"kept": ["b"]})
    proxy.faults = []
    assert [row["count"] for row in client("counts", ["a", "b"])] == [0, 1]
