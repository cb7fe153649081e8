"""A mock of OpenAI's and Anthropic's APIs. Words in the prompt choose its behaviour.

Invariant: every answer has the same id, and every complete answer that reports its usage reports 30 tokens.
"""

import contextlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from harness import WAIT_MAX_S

Json = dict[str, Any]
USAGE = {"prompt_tokens": 10, "completion_tokens": 20, "total_tokens": 30}
WORDS = ["one", " two", " three"]


class Provider(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.seen: list[str] = []
        self.released = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Provider

    def log_message(self, *_: Any) -> None:
        """Keep the output of a failed test short."""

    def do_GET(self) -> None:
        self.answer(200, whole("/responses", "gpt-4o-mini"))

    def do_POST(self) -> None:
        released = self.server.released
        text = self.rfile.read(int(self.headers["Content-Length"])).decode()
        body = json.loads(text)
        self.server.seen.append(text)
        if "HOLD" in text:
            released.wait(WAIT_MAX_S)
        with contextlib.suppress(ConnectionError):
            if "REFUSE" in text or ("FLAKY" in text and len(self.server.seen) == 1) or body["model"] == "gpt-4o":
                self.answer(400 if "REFUSE" in text else 500, {"error": {"message": "no", "type": "error"}})
            elif body.get("stream"):
                start, end = events(self.path, body["model"])
                if "STOP" in text:
                    end = b""
                if "ERROR" in text:
                    end = encode([{"type": "error", "error": {"type": "api_error", "message": "no"}}])
                self.begin(200, "text/event-stream", len(start + end))
                if "SILENT" in text:
                    released.wait(WAIT_MAX_S)
                self.wfile.write(start)
                if "PAUSE" in text:
                    released.wait(WAIT_MAX_S)
                if "BREAK" not in text:
                    self.wfile.write(end)
            else:
                answer = whole(self.path, body["model"])
                if "UNCOUNTED" in text:
                    del answer["usage"]
                self.answer(200, answer)

    def answer(self, status: int, body: Json) -> None:
        content = json.dumps(body).encode()
        self.begin(status, "application/json", len(content))
        self.wfile.write(content)

    def begin(self, status: int, kind: str, length: int) -> None:
        self.send_response(status)
        for header in ("Content-Type", kind), ("Content-Length", str(length)), ("Connection", "close"):
            self.send_header(*header)
        self.end_headers()


def whole(path: str, model: str) -> Json:
    common = {"id": "chatcmpl-7", "model": model}
    usage = {"input_tokens": 10, "output_tokens": 20}
    message = {"type": "message", "role": "assistant", "id": "msg_7"}
    if "/embeddings" in path:
        data = [{"object": "embedding", "index": 0, "embedding": [0.5]}]
        return {**common, "object": "list", "data": data, "usage": {"prompt_tokens": 30, "total_tokens": 30}}
    if "/messages" in path:
        return {**message, **common, "content": [], "stop_reason": "end_turn", "usage": usage}
    if "/responses" in path:
        state = {"object": "response", "created_at": 1, "status": "completed"}
        return {**common, **state, "output": [], "usage": {**usage, "total_tokens": 30}}
    if "/chat" not in path:
        choice = {"index": 0, "text": "".join(WORDS), "logprobs": None, "finish_reason": "stop"}
        return {**common, "object": "text_completion", "created": 1, "choices": [choice], "usage": USAGE}
    choice = {"index": 0, "message": {"role": "assistant", "content": "".join(WORDS)}, "finish_reason": "stop"}
    return {**common, "object": "chat.completion", "created": 1, "choices": [choice], "usage": USAGE}


def events(path: str, model: str) -> tuple[bytes, bytes]:
    """Return a stream in two parts: the text, and the end with the usage."""
    if "/messages" in path:
        message = {**whole(path, model), "stop_reason": None, "usage": {"input_tokens": 10, "output_tokens": 1}}
        start = [
            {"type": "message_start", "message": message},
            {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
            *({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": it}} for it in WORDS),
        ]
        end = [
            {"type": "content_block_stop", "index": 0},
            {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 20}},
            {"type": "message_stop"},
        ]
        return encode(start), encode(end)
    if "/responses" in path:
        response = whole(path, model)
        place = {"item_id": "msg_7", "output_index": 0, "content_index": 0}
        start = [
            {"type": "response.created", "response": {**response, "status": "in_progress", "usage": None}},
            *({"type": "response.output_text.delta", **place, "delta": it} for it in WORDS),
        ]
        return encode(start), encode([{"type": "response.completed", "response": response}])
    chunk = {"id": "chatcmpl-7", "object": "chat.completion.chunk", "created": 1, "model": model}
    start = [{**chunk, "choices": [{"index": 0, "delta": {"content": it}}]} for it in WORDS]
    end = [
        {**chunk, "choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]},
        {**chunk, "choices": [], "usage": USAGE},
    ]
    return encode(start), encode(end) + b"data: [DONE]\n\n"


def encode(stream: list[Json]) -> bytes:
    lines = ((f"event: {it['type']}\n" if "type" in it else "") + f"data: {json.dumps(it)}\n\n" for it in stream)
    return "".join(lines).encode()
