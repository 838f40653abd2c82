name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-latest
    strategy:
      matrix:
        architecture: [amd64, arm64]
    # The checks install the packages in chroots and virtual machines.
    container: {image: "swift:6.3.1-bookworm", options: --privileged --init}
    env:
      # A fixed snapshot keeps a change in sid from blocking a release. Choose one in which sid has the same working
      # Swift for both architectures, and which still has Debian 11 to 13.
      # On this day, sid had Swift 6.2.3 for both architectures, and Debian 11 had not moved to the archive.
      DEBIAN_MIRROR: http://snapshot.debian.org/archive/debian/20261030T120000Z
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$PWD" && tools/release "$GITHUB_REF_NAME" ${{ matrix.architecture }}
      - uses: actions/upload-artifact@v7
        with: {name: "${{ matrix.architecture }}", path: .build/release-files, include-hidden-files: true}
  attach:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with: {merge-multiple: true}
      - run: cat ./*.sha256 | tee SHA256SUMS | sha256sum --check && rm ./*.sha256
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes 'See CHANGELOG.md.' ./*
        env: {GH_TOKEN: "${{ github.token }}"}
