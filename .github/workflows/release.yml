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
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD" && tools/release "$GITHUB_REF_NAME" ${{ matrix.architecture }}
      - uses: actions/upload-artifact@v4
        with: {name: "${{ matrix.architecture }}", path: .build/release-files, include-hidden-files: true}
  attach:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: {merge-multiple: true}
      - run: cat ./*.sha256 | tee SHA256SUMS | sha256sum --check && rm ./*.sha256
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes 'See CHANGELOG.md.' ./*
        env: {GH_TOKEN: "${{ github.token }}"}
