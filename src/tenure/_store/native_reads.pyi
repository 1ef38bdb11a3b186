from tenure._core.fence import Fence
from tenure._core.read_source import ReadSource

def member_source(fence: Fence, machine: object) -> ReadSource: ...
