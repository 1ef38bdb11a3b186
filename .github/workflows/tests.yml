# The linters and the quick tests, for every pull request.
name: tests

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: make lint test
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      # The tests of the Redis commands compare replies with this server's.
      - run: sudo apt-get update -qq && sudo apt-get install -y -qq --no-install-recommends redis-server
      # Without CI, a test whose server or data is missing here is skipped instead of failing.
      - run: env -u CI make lint test
