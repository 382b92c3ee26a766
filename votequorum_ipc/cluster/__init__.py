"""votequorum's rules for a cluster of nodes, as a pure model: no I/O, no clock, no randomness except from a
seed.

    cluster = Cluster(ClusterConfig.of(3))
    cluster.up(1, 2, 3)
    conn = cluster.connect(1, ServiceKind.VOTEQUORUM)
    cluster.request(conn, TrackStart(TrackFlags.CHANGES, context=7))
    cluster.partition({1}, {2, 3})  # -> [(conn, NodelistNotification(...)), (conn, QuorumNotification(...))]

`config` has the options, `corosync_conf` reads them from a file, and `rules` says what votequorum makes of
them. `cluster` joins nodes into rings, `under_way` carries their messages, `node` is one process, and `votes`
decides. `multicasts`, `answers` and `vsf_quorum` handle what other nodes and clients send. The reference is
corosync 3.1.7.

These look wrong, but corosync does them, and so does the model:

- a node whose id exceeds all known ones is listed before the last one, not after it;
- a quorum device is listed with state 0, and outlives the connection that registered it;
- a device's votes are expected from the start, registered or not;
- with expected_votes_tracking, the configured expected_votes are ignored;
- last_man_standing asks for the lowest node even where another breaks ties;
- the quorum service's trackstop is OK without a trackstart;
- the quorum is kept in 8 bits, so that 600 votes need 45 instead of 301;
- master_wins stays on for a node after its device is unregistered.

Defects of corosync 3.1.7 that the model does not imitate:

- sums of votes wrap at 32 bits, so that setexpected accepts 4294967295;
- expected_votes_tracking writes to a descriptor that it has closed: nothing is stored, or another file is
  overwritten (here `Disk` keeps the value, as votequorum(5) says);
- a device name of 255 bytes without a NUL makes corosync abort, or read on (here INVALID_PARAM);
- news of a device from a node that was never heard of makes it abort (here ignored), and so would
  wait_for_all in a node that is quorate;
- the fields of an answer that reports an error are whatever was on the stack (here None).

docs/embedded-daemon.md says how a simulated cluster differs from a real one.
"""

from ..types import TieBreaker as TieBreaker
from ..types import TypedValue as TypedValue
from ..types import parse_tie_breaker as parse_tie_breaker
from .cluster import RING_SEQ_STEP as RING_SEQ_STEP
from .cluster import Cluster as Cluster
from .cluster import Outputs as Outputs
from .config import ClusterConfig as ClusterConfig
from .config import ConfigurationError as ConfigurationError
from .config import DeviceConfig as DeviceConfig
from .config import NodeConfig as NodeConfig
from .config import configuration as configuration
from .membership import Latency as Latency
from .messages import Conn as Conn
from .messages import ConnectionClosed as ConnectionClosed
from .messages import GetInfo as GetInfo
from .messages import GetQuorate as GetQuorate
from .messages import GetType as GetType
from .messages import ModelGetType as ModelGetType
from .messages import Output as Output
from .messages import QdeviceMasterWins as QdeviceMasterWins
from .messages import QdevicePoll as QdevicePoll
from .messages import QdeviceRegister as QdeviceRegister
from .messages import QdeviceUnregister as QdeviceUnregister
from .messages import QdeviceUpdate as QdeviceUpdate
from .messages import Request as Request
from .messages import Response as Response
from .messages import ServiceKind as Service  # noqa: F401 - its earlier name
from .messages import ServiceKind as ServiceKind
from .messages import SetExpected as SetExpected
from .messages import SetVotes as SetVotes
from .messages import TrackStart as TrackStart
from .messages import TrackStop as TrackStop
from .node import NodeModel as Node  # noqa: F401 - its earlier name
from .node import NodeModel as NodeModel
from .rules import Rules as Rules
from .rules import effective_rules as effective_rules
from .state import Disk as Disk

RuntimeValue = TypedValue
"""Its earlier name."""
