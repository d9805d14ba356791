"""Remakes the pictures of the web page in docs/pictures, from a run of `piccolo dev`.

    target/python/bin/python3 -m tests.suites.browser.pictures

Needs tests/setup, `cargo build --release`, the default ports of `piccolo dev`, an otherwise idle
machine, and Debian's fonts-inter. pictures.js describes the run.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from PIL import Image

from tests.harness.project import LOADGEN, NODE_MODULES, PICCOLO, ROOT

PICTURES = ROOT / "docs/pictures"
# Twice as fast as the run, which gives a frame per second.
FRAME_MILLIS = 500
LAST_FRAME_MILLIS = 3_000
COLORS = 128
ANIMATION_BYTES_MAX = 1_000_000


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        script = Path(__file__).with_suffix(".js")
        environment = os.environ | {"NODE_PATH": str(NODE_MODULES)}
        subprocess.run(["node", script, PICCOLO, LOADGEN, folder], env=environment, check=True)
        Image.open(f"{folder}/page.png").save(PICTURES / "page-light.png", optimize=True)
        frames = [Image.open(path).convert("RGB") for path in sorted(Path(folder).glob("frame-*"))]
    animation = PICTURES / "crash-and-join.gif"
    animate(frames, animation)
    if (size := animation.stat().st_size) > ANIMATION_BYTES_MAX:
        sys.exit(f"{animation} has {size} bytes: run again on an idle machine, for fewer frames")


def animate(frames: list[Image.Image], path: Path) -> None:
    """All frames share a palette, so that each needs only the pixels that have changed."""
    width, height = frames[0].size
    strip = Image.new("RGB", (width, height * len(frames)))
    for index, frame in enumerate(frames):
        strip.paste(frame, (0, height * index))
    strip = strip.quantize(COLORS, Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE)
    first, *rest = (
        strip.crop((0, top, width, top + height)) for top in range(0, strip.height, height)
    )
    durations = [FRAME_MILLIS] * len(rest) + [LAST_FRAME_MILLIS]
    first.save(path, save_all=True, append_images=rest, duration=durations, loop=0, optimize=True)


if __name__ == "__main__":
    main()
