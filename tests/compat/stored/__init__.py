"""Fixtures of data that earlier releases stored, and the comparison of what a later build reads from them.

`tests/compat/write_fixtures.py` writes the archives in `tests/compat/data`. To use one:

    with fixture.unpack("35d5bb8f", "local", tmp_path) as stored:
        with stored.deployment(stored.clock()) as deployment:
            stored.compare(deployment)
"""
