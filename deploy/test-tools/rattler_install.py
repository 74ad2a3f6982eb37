"""Creates an environment from conda-forge on a machine without micromamba or conda.

Usage: rattler_install.py PREFIX SPEC...
"""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def create_environment(prefix: str, specs: list[str]) -> None:
    records = await solve(["conda-forge"], specs, virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=prefix, show_progress=False)


if __name__ == "__main__":
    asyncio.run(create_environment(sys.argv[1], sys.argv[2:]))
    # The interpreter can crash while it shuts down, because py-rattler's threads are still running.
    os._exit(0)
