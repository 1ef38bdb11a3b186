# Wheels for every release and for every change that touches how they are built. All are made from the source
# distribution, so that what is tested is what others would build. The top-level `wheels.yml` links here.
name: wheels

on:
  workflow_dispatch:
  push:
    tags: ["v*"]
  pull_request:
    paths: ["pyproject.toml", "setup.py", "MANIFEST.in", "cython/**", ".github/workflows/wheels.yml"]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  sdist:
    name: source distribution
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version comes from the tags
          fetch-tags: true
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - name: Build the source distribution
        run: |
          python -m pip install build
          python -m build --sdist
      - uses: actions/upload-artifact@v4
        with:
          name: sdist
          path: dist/*.tar.gz
          if-no-files-found: error
      - name: Build the wheel without compiled modules, for clients on any system
        run: TENURE_CLIENT_ONLY=1 python -m pip wheel --no-deps --wheel-dir wheelhouse dist/*.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-client
          path: wheelhouse/*.whl
          if-no-files-found: error

  wheels:
    name: ${{ matrix.build }} ${{ matrix.libc }} ${{ matrix.arch }}
    needs: sdist
    runs-on: ${{ matrix.arch == 'aarch64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    strategy:
      fail-fast: false
      matrix:
        build: [cp311, cp312, cp314t, cp315t]
        libc: [manylinux, musllinux]
        arch: [x86_64, aarch64]
        include:
          - build: cp312 # one wheel for all of these
            interpreters: "cp{312,313,314,315}"
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: sdist
      - name: Unpack the source distribution
        run: |
          mkdir source
          tar --extract --gzip --strip-components=1 --directory source --file tenure-*.tar.gz
      - uses: pypa/cibuildwheel@v4.3
        with:
          package-dir: source
          output-dir: wheelhouse
        env: # the other settings are in pyproject.toml
          CIBW_BUILD: ${{ matrix.interpreters || matrix.build }}-${{ matrix.libc }}_${{ matrix.arch }}
          CIBW_ARCHS: ${{ matrix.arch }}
      - uses: actions/upload-artifact@v4
        with:
          name: wheel-${{ matrix.build }}-${{ matrix.libc }}-${{ matrix.arch }}
          path: wheelhouse/*.whl
          if-no-files-found: error

  publish:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [sdist, wheels]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write # trusted publishing: no password is kept anywhere
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1
