"""The deployment walkthroughs of each release's manual, which tests/e2e/test_release_walkthroughs.py runs."""
