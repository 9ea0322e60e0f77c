# Runs `.ci/run` on GitHub's runners, and publishes the downloads of a tag. `./test.sh workflow` checks this file with actionlint, but it has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # `.ci/run` installs Debian 12's packages.
      image: rust:1.100-bookworm
      # The tests use io_uring, namespaces and loop devices, which an unprivileged container forbids.
      options: --privileged --init --ulimit memlock=-1 --volume /dev:/dev
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Let git read a checkout that belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install rustfmt and clippy
        run: rustup component add rustfmt clippy
      - name: Install micromamba, which installs MinIO and actionlint
        uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # actions/setup-python has no builds for Debian.
      - name: Install Python 3.15
        run: |
          micromamba create -y -q -p /opt/python --override-channels -c conda-forge python=3.15
          mkdir /opt/python-bin
          ln -s /opt/python/bin/python3 /opt/python-bin/
          echo /opt/python-bin >>"$GITHUB_PATH"
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"
      - name: Install Maven 3.10
        env:
          VERSION: 3.10.3
        run: |
          curl -fsSL -o /tmp/maven.tar.gz "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$VERSION/apache-maven-$VERSION-bin.tar.gz"
          tar -xzf /tmp/maven.tar.gz -C /opt
          echo "/opt/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      - run: .ci/run

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag names the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup default 1.100
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: deploy/build-release downloads
      - name: Build the image
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --build-arg "URINGMQ_COMMIT=$GITHUB_SHA" -f deploy/Dockerfile -t "uringmq:$version" .
          docker save "uringmq:$version" | gzip >"downloads/uringmq-$version-image.tar.gz"
          cd downloads && sha256sum "uringmq-$version-image.tar.gz" >>SHA256SUMS
      - name: Attach the files to a release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "UringMQ ${GITHUB_REF_NAME#v}" --notes "Before you upgrade, read CHANGELOG.md." downloads/*
