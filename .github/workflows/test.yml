name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    name: ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: short, image: "swift:6.3.1-bookworm", command: .ci/run, may-fail: false}
          - {name: full, image: "swift:6.3.1-bookworm", command: tools/test --full, may-fail: false}
          # Swift 6.4 is not supported yet. This shows what it would break.
          - {name: next Swift, image: "swift:6.4-bookworm", command: .ci/run, may-fail: true}
    continue-on-error: ${{ matrix.may-fail }}
    # The tests mount file systems and create network namespaces.
    container: {image: "${{ matrix.image }}", options: --privileged --init}
    steps:
      - uses: actions/checkout@v7
        with: {fetch-depth: 0}
      - run: git config --global --add safe.directory "$PWD" && ${{ matrix.command }}
