# Builds the files of a release, and attaches them to a draft for a maintainer to publish.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        # Native runners, because the programs generate the packages' man pages.
        include:
          - {arch: x86_64, runner: ubuntu-24.04}
          - {arch: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      ARCH: ${{ matrix.arch }}
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          cargo install --locked cargo-deb --version 3.8.0
          python3 -m venv target/python
          target/python/bin/pip install -r deploy/release/requirements.txt
      - name: Archive
        run: |
          target/python/bin/python3 -m deploy.release --arch "$ARCH" --tag "$GITHUB_REF_NAME"
          python3 -m tests.suites.packaging.archives native
          mkdir "$RUNNER_TEMP/programs"
          tar -xf target/dist/*.tar.gz --strip-components=1 -C "$RUNNER_TEMP/programs"
      - name: Debian packages
        run: deploy/debian/build "$RUNNER_TEMP/programs/bin" target/dist
      - name: Image
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --file deploy/container/Containerfile --tag "piccolo:$version" \
            --build-context "programs=$RUNNER_TEMP/programs" .
          docker run --rm "piccolo:$version" --version
          docker save "piccolo:$version" | gzip -n >"target/dist/piccolo-$version-image-$ARCH.tar.gz"
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ matrix.arch }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          path: target/dist
          merge-multiple: true
      - name: Chart
        run: helm package deploy/helm/piccolo --destination target/dist
      - name: Checksums and draft
        working-directory: target/dist
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # GitHub would replace the tilde of a pre-release's packages after they were listed.
          shopt -s nullglob
          for file in *~*; do mv "$file" "${file//\~/.}"; done
          sha256sum -- *.deb *.tar.gz *.tgz >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." ./*
