name: Nightly
on:
  schedule:
    - cron: "31 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
    with:
      complete: true
