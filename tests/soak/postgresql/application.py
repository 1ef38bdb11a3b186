"""A simulated application that shares the database. tenure must never cause its queries to fail."""

import contextlib
import threading

import psycopg

CONNECTIONS = 2  # one in use, plus one that may still be closing


class Application:
    """Inserts five orders per second.

    Attributes:
        errors: query failures that no injected fault explains.
    """

    def __init__(self, campaign):
        self.errors, self.statements = [], 0
        self._campaign, self._turn = campaign, threading.Lock()

    @contextlib.contextmanager
    def paused(self):
        """Pause the application during a fault that would make its queries fail."""
        with self._turn:
            yield

    def run(self):
        while not self._campaign.over.wait(0.2):
            with self._turn:
                try:
                    with psycopg.connect(self._campaign.primary.url, autocommit=True) as connection:
                        connection.execute("INSERT INTO orders VALUES (%s)", [self.statements + len(self.errors)])
                    self.statements += 1
                except psycopg.Error as error:
                    self.errors.append(f"a statement of the application has failed: {error}")
