"""`ExitDescriptor` recognizes a `with` statement by the opcode that looks up `__exit__`.

If a new Python changes that opcode, locks still seem to work, but are renewed forever if a signal interrupts
`__exit__`. If these tests fail, add the new opcode to `EXIT_LOOKUP_OPCODES`.
"""

import asyncio
import contextlib
import weakref

from tenure._services.locks.blocks import ExitDescriptor

RUNS = 200  # enough for the interpreter to specialize the bytecode


class Recorder:
    """A context manager that records which exits were attributed to a `with` statement."""

    def __init__(self):
        self.exits = []
        self.recognized = 0

    def _expect(self, frame_id, entry, leave):
        entry.exit = weakref.ref(leave)
        self.exits.append(entry)

    def _leave(self, entry, *error):
        self.recognized += 1

    def __enter__(self):
        """Return whether the interpreter has looked up `__exit__` and still references it."""
        return bool(self.exits) and self.exits[-1].is_open()

    @ExitDescriptor
    def __exit__(self, *error):
        pass


class AsyncRecorder(Recorder):
    async def _leave(self, entry, *error):
        self.recognized += 1

    async def __aenter__(self):
        return self.__enter__()

    @ExitDescriptor
    async def __aexit__(self, *error):
        pass


def test_with_statement_is_recognized_by_its_opcode():
    recorder = Recorder()
    for _ in range(RUNS):
        with recorder as is_open:
            assert is_open, "this Python compiles `with` differently: update EXIT_LOOKUP_OPCODES"
        assert not recorder.exits[-1].is_open()
    assert recorder.recognized == RUNS


def test_async_with_statement_is_recognized_by_its_opcode():
    recorder = AsyncRecorder()

    async def enter_repeatedly():
        for _ in range(RUNS):
            async with recorder as is_open:
                assert is_open, "this Python compiles `async with` differently: update EXIT_LOOKUP_OPCODES"
            assert not recorder.exits[-1].is_open()

    asyncio.run(enter_repeatedly())
    assert recorder.recognized == RUNS


def test_other_lookups_of_exit_get_the_plain_method():
    recorder = Recorder()
    recorder.__exit__(None, None, None)
    with contextlib.ExitStack() as stack:
        stack.push(recorder)
    assert (recorder.exits, recorder.recognized) == ([], 0)


def test_exit_stack_gets_an_exit_of_its_own():
    recorder = Recorder()
    with contextlib.ExitStack() as stack:
        assert stack.enter_context(recorder), "this Python's ExitStack looks up `__exit__` elsewhere"
    assert (len(recorder.exits), recorder.recognized) == (1, 1)
