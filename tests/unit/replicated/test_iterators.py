"""`itertools` objects in a replicated state, which Python pickled until 3.13."""

import gzip
import itertools
import pickle

import pytest
from tests.harness.timing import STABLE
from tests.unit.replicated.record_iterators import OPAQUE, RECORDING, STEPS, TRANSPARENT, take

from tenure.errors import InvalidArgument
from tenure.replicated import Replicated, command
from tenure.replicated._appendix import ALL_LAYOUTS_KEY, encode_appendix
from tenure.replicated._loading import loads
from tenure.replicated._pickling import dumps

RECORDED = pickle.loads(gzip.decompress(RECORDING.read_bytes()))


@pytest.mark.parametrize("name", TRANSPARENT | OPAQUE)
def test_iterator_that_python_3_11_stored_continues_and_is_stored_again(name):
    for data, expected in RECORDED[name]:
        assert take(loads(data), 200) == expected
        iterator, found = loads(data + encode_appendix({ALL_LAYOUTS_KEY: True})), []
        for count in (1, 1, 2, 60, 136):
            found += take(iterator, count)
            data = dumps(iterator)
            assert b"tenure" not in data, "the last release could not load this"
            iterator = loads(data)
        assert found == expected


@pytest.mark.parametrize("name", TRANSPARENT)
@pytest.mark.parametrize("steps", STEPS)
def test_new_iterator_is_stored_without_being_advanced(name, steps):
    expected = take(TRANSPARENT[name](), steps + 20)[steps:]
    take(iterator := TRANSPARENT[name](), steps)
    assert take(loads(dumps(iterator)), 20) == take(iterator, 20) == expected


class Rota:
    def __init__(self):
        self.ids, self.staff = itertools.count(1), itertools.cycle("abc")

    @command
    def assign(self):
        return next(self.ids), next(self.staff)


def test_class_with_a_counter_and_a_cycle_survives_restarts(tmp_path):
    assigned = []
    for _ in range(4):
        with Replicated(Rota, tmp_path, config=STABLE) as rota:
            assigned += [rota.call(Rota.assign) for _ in range(2)]
            rota.engine.take_snapshot()
    assert assigned == list(enumerate("abcabcab", 1))


def test_new_iterator_with_a_hidden_position_is_refused_by_name(tmp_path):
    class Window:
        def __init__(self):
            self.ids = itertools.islice(itertools.count(), 5)

        @command
        def draw(self):
            return next(self.ids)

    with pytest.raises(InvalidArgument, match=r"itertools\.islice, because Python hides its position: store a list"):
        Replicated(Window, tmp_path, config=STABLE)
