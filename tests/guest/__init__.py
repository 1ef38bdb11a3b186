"""Tests of a member inside an emulated virtual machine. `make release-check PARTS=guest` runs them."""
