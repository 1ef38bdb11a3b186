# Builds wheels for releases and for packaging changes. They are built from the sdist, so that the sdist is tested too.
# The top-level `wheels.yml` links to this file.
name: wheels

on:
  workflow_dispatch:
  push:
    tags: ["v*"]
  pull_request: # tests.yml covers changes in cython/
    paths: ["pyproject.toml", "setup.py", "MANIFEST.in", ".github/workflows/wheels.yml"]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  sdist:
    name: source distribution
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the version comes from the tags
          fetch-tags: true
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Build the source distribution
        run: |
          python -m pip install build
          python -m build --sdist
      - uses: actions/upload-artifact@v7
        with:
          name: sdist
          path: dist/*.tar.gz
          if-no-files-found: error

  client:
    name: the wheel without compiled modules
    needs: sdist
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: sdist
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Build the wheel
        run: TENURE_CLIENT_ONLY=1 python -m pip wheel --no-deps --wheel-dir wheelhouse tenure-*.tar.gz
      - name: Run the examples with it
        run: |
          python -m pip install wheelhouse/*.whl django fastapi httpx pytest uvicorn
          mkdir source
          tar --extract --gzip --strip-components=1 --directory source --file tenure-*.tar.gz
          python source/tests/laptop.py
      - uses: actions/upload-artifact@v7
        with:
          name: wheel-client
          path: wheelhouse/*.whl
          if-no-files-found: error

  wheels:
    name: ${{ matrix.build }} ${{ matrix.libc }} ${{ matrix.arch }}
    needs: sdist
    runs-on: ${{ matrix.arch == 'aarch64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        build: [cp315, cp315t]
        libc: [manylinux, musllinux]
        arch: [x86_64, aarch64]
        exclude: # the tests need lupa, which has no wheel for free-threaded Python on musl
          - { build: cp315t, libc: musllinux }
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: sdist
      - name: Unpack the source distribution
        run: |
          mkdir source
          tar --extract --gzip --strip-components=1 --directory source --file tenure-*.tar.gz
      - uses: pypa/cibuildwheel@v4.4
        with:
          package-dir: source
          output-dir: wheelhouse
        env: # the other settings are in pyproject.toml
          CIBW_BUILD: ${{ matrix.build }}-${{ matrix.libc }}_${{ matrix.arch }}
          CIBW_ARCHS: ${{ matrix.arch }}
      - uses: actions/upload-artifact@v7
        with:
          name: wheel-${{ matrix.build }}-${{ matrix.libc }}-${{ matrix.arch }}
          path: wheelhouse/*.whl
          if-no-files-found: error

  long:
    name: the long tests
    if: github.event_name != 'pull_request'
    uses: ./.github/workflows/long-tests.yml

  # Wheels are uploaded only after their tests pass, so a failed job need not block the release of the others.
  release:
    name: attach to the release on GitHub
    if: >-
      !cancelled() && startsWith(github.ref, 'refs/tags/v')
      && needs.sdist.result == 'success' && needs.long.result == 'success'
    needs: [sdist, client, wheels, long]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - name: Create the release if it does not exist, and attach the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          [[ $GITHUB_REF_NAME =~ ^v[0-9.]+$ ]] && early=false || early=true
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$early" --notes "CHANGELOG.md has the changes."
          gh release upload "$GITHUB_REF_NAME" dist/* --clobber

  # To enable this job, see "Publishing" in CONTRIBUTING.md.
  publish:
    name: publish on PyPI
    if: vars.PUBLISH_PYPI == 'true' && startsWith(github.ref, 'refs/tags/v')
    needs: [sdist, client, wheels, long]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      id-token: write # required for trusted publishing
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1
