"""Every name that can appear in a printed counterexample.

Avoid `import *` in your own tests, because this module has a class named `Path` that would shadow
`pathlib.Path`.
"""

from ..cluster import ClusterConfig as ClusterConfig
from ..cluster import DeviceConfig as DeviceConfig
from ..cluster import NodeConfig as NodeConfig
from ..cluster import TieBreaker as TieBreaker
from ..types import RingId as RingId
from ..wire.cpg import MarCpgAddress as MarCpgAddress
from ..wire.votequorum import NodeEntry as NodeEntry
from .actions import Act as Act
from .actions import Damage as Damage
from .actions import Emit as Emit
from .actions import Fault as Fault
from .actions import Reply as Reply
from .actions import Say as Say
from .actions import SendEvent as SendEvent
from .bursts import FrameBurst as FrameBurst
from .bursts import RingBurst as RingBurst
from .calls import Call as Call
from .clusters import Happening as Happening
from .handshakes import Path as Path
from .handshakes import ServerScript as ServerScript
from .messages import AlmostValid as AlmostValid
from .messages import Frame as Frame
from .mutations import Lie as Lie
from .rings import ControlLie as ControlLie
from .rings import Fill as Fill
from .rings import Publish as Publish
from .rings import Put as Put
from .rings import Read as Read
from .rings import RingLie as RingLie
from .rings import RingScript as RingScript
from .rings import Write as Write
from .steps import Bell as Bell
from .steps import Close as Close
from .steps import Connect as Connect
from .steps import Handshake as Handshake
from .steps import Pause as Pause
from .steps import Poke as Poke
from .steps import PokeData as PokeData
from .steps import Post as Post
from .steps import ReadEvents as ReadEvents
from .steps import Send as Send
from .steps import Truncate as Truncate
