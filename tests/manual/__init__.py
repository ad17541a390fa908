"""Runs the shell blocks of the manual. tests/e2e/test_manual.py checks that none is left out."""
