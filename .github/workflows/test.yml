name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The tests mount file systems and create network namespaces.
    container: {image: "swift:6.3.1-bookworm", options: --privileged --init}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - run: git config --global --add safe.directory "$PWD" && .ci/run
