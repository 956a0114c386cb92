"""Random tests repeat from run to run. FELIXRESP_SEED explores other inputs."""

import os

SEED = int(os.environ.get("FELIXRESP_SEED", "0"))
