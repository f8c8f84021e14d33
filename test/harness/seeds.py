"""The seed of randomized tests. test/run sets SEED; so can you, to repeat a run. The unit tests read it too."""

import os
import random


def chosen() -> int:
    seed = int(os.environ.get("SEED") or random.randrange(2**32))
    print(f"SEED={seed}")       # pytest shows this when the test fails
    return seed
