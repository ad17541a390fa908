"""The parts of `tests/run` that are more than one command."""
