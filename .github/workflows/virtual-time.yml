# Runs the searches of docs/internals/virtual-time.md at full length every week, with new seeds.
name: virtual time

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    name: make virtual-time
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Allow user namespaces, which Ubuntu restricts
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: make virtual-time SEARCH="all --first-seed $((GITHUB_RUN_NUMBER * 10000))"
      # A failure replays only with the same compiled modules. Pass the downloaded folder to `--package`.
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: tenure
          path: src/tenure
