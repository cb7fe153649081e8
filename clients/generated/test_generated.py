"""Clients that openapi-generator makes of the service's own description work with that service.

Invariant: nothing that is generated is edited, and the generator validates the description. A program for each language
posts with the generated types, makes the calls that it is given, and prints each answer as its client decoded it.
The Go client is not run: only its numeric types are checked.
"""

import json
import os
import re
import shutil
import tempfile
from importlib.resources import files
from pathlib import Path

import pytest
from harness import PYTHON, TARGET, Proxy, Service, run

HERE = Path(__file__).parent
# The program is short-lived: optimizing it would take longer than it saves.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
ONLY_CODE = "apiDocs=false,modelDocs=false,apiTests=false,modelTests=false"
MAY = {"from": "2025-05-01", "to": "2025-05-03"}
READS = [
    ["get_count", {"tenant": "asd"}],
    ["get_usage", {"tenant": "asd", **MAY}],
    ["get_meter", {"tenant": "asd", "meter": "cost", "by": "model,tier,cached", **MAY}],
    ["get_meter", {"tenant": "asd", "meter": "tokens", "where": ["model:large", "tier:2"], **MAY}],
    ["get_meter", {"tenant": "asd", "meter": "cost", "measure": "max", "step": "day", **MAY}],
    ["get_meter", {"tenant": "asd", "meter": "bytes", **MAY}],
    ["get_meter_run", {"meter": "cost", "by": "model", **MAY}],
    ["get_counts", {"tenant": ["asd", "7", "a/b ü"]}],
    ["get_usage", {"tenant": "asd", "from": "never"}],
]


def generate(generator, directory, parts=ONLY_CODE):
    jar = files("openapi_generator_cli") / "openapi-generator.jar"
    options = ["-g", generator, "-i", "openapi.json", "-o", "client", "--global-property", parts]
    run(*JAVA, "-jar", jar, "generate", *options, cwd=directory)


def python(directory):
    generate("python", directory)
    return [PYTHON, "-B", shutil.copy(HERE / "program.py", directory / "client")]


def typescript(directory):
    generate("typescript-fetch", directory)
    tsc = TARGET / "tools/web/node_modules/.bin/tsc"
    shutil.copy(HERE / "program.ts", directory)
    run(tsc, "--strict", "--target", "es2022", "--module", "commonjs", "program.ts", cwd=directory)
    return ["node", directory / "program.js"]


def other_calls(description):
    """Each operation without a body, with the examples of its required parameters. Those that delete come last."""
    for method in "get", "delete", "post":
        for operation in (path[method] for path in description["paths"].values() if method in path):
            if "requestBody" not in operation:
                required = [it for it in operation.get("parameters", []) if it.get("required")]
                arguments = {it["name"]: it["example"] for it in required}
                yield [operation["operationId"], {**arguments, **(MAY if "from" in arguments else {})}]


@pytest.fixture(scope="module", params=[python, typescript])
def session(request, tmp_path_factory):
    """The description, the service's responses to a program, and what its client made of them."""
    directory = tmp_path_factory.mktemp("generated")
    # The paths of `tmp_path` can be too long for a socket.
    with tempfile.TemporaryDirectory() as data, Proxy(service := Service(data)) as proxy:
        try:
            service.start()
            text = service.http.get("/openapi.json").text
            (directory / "openapi.json").write_text(text)
            description = json.loads(text)
            calls = json.dumps([*READS, *other_calls(description)])
            done = run(*request.param(directory), proxy.url, calls, env={**os.environ, "no_proxy": "127.0.0.1"})
        finally:
            service.kill()
    return description, [seen.response for seen in proxy.seen], json.loads(done.stdout)


def plain(value):
    """Without what languages spell in their own ways: names of fields, absent values, and UTC."""
    if isinstance(value, dict):
        return {name.replace("_", "").lower(): plain(it) for name, it in value.items() if it is not None}
    if isinstance(value, list):
        return [plain(it) for it in value]
    return re.sub(r"(\.000Z|\+00:00)$", "Z", value) if isinstance(value, str) else value


def test_what_is_posted_is_read(session):
    _, responses, answers = session
    posts = [answer for response, answer in zip(responses, answers) if response.request.content]
    assert [post.get("accepted") for post in posts] == [1, 3, 1, 3, 1, 2, None, None, 1, 1, None], posts
    assert posts[6]["limits"] == [{"total": "2", "remaining": "3", "exceeded": False}]
    assert posts[7]["limits"] == [{"total": "3", "remaining": "2", "exceeded": False}]
    count, usage, cost, tokens, most, large, _, counts, _ = answers[len(posts) :][: len(READS)]
    assert (count["count"], usage["total"]) == (6, 3)
    assert (cost["total"], tokens["total"], large["total"]) == ("3.5125", "820", str(2**53 + 1))
    assert {"model": "large", "tier": "2", "cached": "true"} in [group["dimensions"] for group in cost["groups"]]
    assert [bucket["value"] for bucket in most["buckets"]] == ["2", None]
    assert {it["tenant"]: it["count"] for it in counts["counts"]} == {"asd": 6, "7": 1, "a/b ü": 1}


def test_every_answer_is_decoded_without_loss(session):
    _, responses, answers = session
    assert len(answers) == len(responses)
    for response, answer in zip(responses, answers):
        sent = response.json() if "json" in response.headers["Content-Type"] else response.text
        assert plain(answer) == plain(sent), response.url


def test_errors_are_problems(session):
    _, responses, answers = session
    items, parameter, *_ = [answer for response, answer in zip(responses, answers) if response.is_error]
    assert (items["status"], items["errors"][0]["pointer"]) == (422, "/0/time")
    assert parameter["type"] == "urn:headcount:problem:invalid-parameter"


def test_every_operation_has_succeeded(session):
    description, responses, _ = session
    succeeded = [f"{it.request.method} {it.url.path}" for it in responses if it.is_success]
    for path, methods in description["paths"].items():
        for method in methods:
            pattern = re.sub(r"\{\w+\}", "[^/]+", f"{method.upper()} {path}")
            assert any(re.fullmatch(pattern, it) for it in succeeded), pattern


def test_go_has_64_bits_for_amounts_times_revisions_and_dimensions(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory() as data:
        service = Service(data)
        try:
            service.start()
            (tmp_path / "openapi.json").write_text(service.http.get("/openapi.json").text)
        finally:
            service.kill()
    # The supporting files are left out: they have helpers for every Go type, used or not.
    generate("go", tmp_path, f"models,apis,{ONLY_CODE}")
    sources = {path.stem: path.read_text() for path in (tmp_path / "client").glob("*.go")}
    assert [name for name, source in sources.items() if "float32" in source.lower()] == []
    for model in "event_time", "reading_values_value", "limit_max", "limit_from":
        assert "Float64 *float64" in sources[f"model_{model}"], model
    for model in "reading_revision", "reading_dimensions_value":
        assert "Int64 *int64" in sources[f"model_{model}"], model
