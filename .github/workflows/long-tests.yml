# Runs the tests that are too slow for every push: each night, and when wheels.yml is about to release.
name: long tests

on:
  schedule:
    - cron: "43 1 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: make test-long and make mixed
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: python:3.15-bookworm # `.ci/install` needs Debian and root
      options: --init --privileged # the tests create network namespaces, and mount small disks
    env:
      TENURE_CONFORMANCE: /tmp/conformance # if set, missing files fail the tests
      STRICT_TESTS: "1"
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory '*'
      - name: Fetch etcd's Raft tests
        run: |
          git clone --quiet https://github.com/etcd-io/raft "$TENURE_CONFORMANCE/etcd-raft"
          git -C "$TENURE_CONFORMANCE/etcd-raft" checkout --quiet cdfbeed3149e6dd1c7881853d8ed5993ffcd6be2
      - run: .ci/install --long
      - run: make mixed
      - run: make test-long
