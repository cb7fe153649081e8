"""The FastAPI application of the Python README, in uvicorn, with the `openai` SDK and a mock of a streaming model."""

import re
import sys
from pathlib import Path

from chat_scenarios import Scenarios, Settings
from harness import ROOT

README = (ROOT / "clients/python/README.md").read_text()
[(COMMAND, CODE)] = re.findall(r"# chat\.py: (.*?)\n(.*?)```", README, re.S)
BLOCKING = {
    "AsyncClient": "Client",
    "async def reservation": "def reservation",
    "async with client": "with client",
}
CLOCK_IN_FILE = """
import datetime, pathlib, headcount._reservations
class Clock(datetime.datetime):
    now = staticmethod(lambda tz: datetime.datetime.fromisoformat(pathlib.Path("clock").read_text()))
headcount._reservations.datetime = Clock
"""


class TestFastApi(Scenarios):
    def install(self, folder: Path, url: str, fd: int, settings: Settings) -> list[str]:
        replacements = {
            **({'3000"': '3000", max_age=3600'} if settings.holds_settlements else {}),
            "http://localhost:3000": url,
            "1_000_000": str(settings.max),
            **({"[quota]": "[quota], fail_open=True"} if settings.fail_open else {}),
            **(BLOCKING if settings.other_form else {}),
            **({"app = ": CLOCK_IN_FILE + "app = "} if settings.clock_in_file else {}),
        }
        code = CODE
        for old, new in replacements.items():
            assert old in code
            code = code.replace(old, new)
        (folder / "chat.py").write_text(code)
        return [sys.executable, "-B", "-m", *COMMAND.split(), f"--fd={fd}"]
