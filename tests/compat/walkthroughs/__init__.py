"""The deployment walkthroughs of the last release's manual, which tests/e2e/test_release_walkthroughs.py runs."""
