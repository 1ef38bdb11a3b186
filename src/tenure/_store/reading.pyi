import enum
from typing import Final

class Answer(enum.Enum):
    UNDECIDED = "undecided"

UNDECIDED: Final = Answer.UNDECIDED
