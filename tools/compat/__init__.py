"""Runs the tests on other Debian releases, Python versions and architectures, for `make compat`."""
