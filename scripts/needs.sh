# shellcheck shell=bash
# What the stages of test.sh need beyond the build's requirements, and how to get it. Sourced by test.sh.

# Never asks for a password.
as_root() { if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@"; fi; }

# needs_of STAGE: prints the stage's needs, as `has` names them.
needs_of() {
  local clients='python3 venv jdk mvn'
  case $1 in
    # The Rust tests are never skipped as a whole: without any Python for their runner, they fail.
    tools | build | benches | release | campaign* | deny | advisories | unit* | bulk | churn | consume-rate | model* | million-timers | large-tables | small-files) ;;
    format) echo rustfmt ;;
    clippy) echo clippy ;;
    tree) echo python3 git checkout ;;
    lint) echo "$clients shellcheck npm go" ;;
    workflow) echo actionlint shellcheck ;;
    fuzz) echo rustup c++ ;;
    clients) echo "$clients" ;;
    kill* | chaos*) echo python3 ;;
    cluster-upgrade) echo "$clients root ip tc git mkfs.ext4" ;;
    cluster-100) echo root ip tc ;;
    cluster-[1-9]* | cluster-power | cluster-flaws) echo root ip tc mkfs.ext4 ;;
    cluster*) echo root ip tc ;;
    debian-kernel) echo mkfs.ext4 ;;
    nodes) echo "$clients ip mkfs.ext4" ;;
    manifests) echo python3 venv ip namespaces curl pgrep ;;
    deb-short) echo root ip dpkg-shlibdeps systemd-analyze /usr/bin/python3 ;;
    deb) echo root ip dpkg-shlibdeps lintian systemd-analyze /usr/bin/python3 ;;
    readme*) echo "$clients ip namespaces" ;;
    availability) echo "$clients ip mkfs.ext4" ;;
    tutorial) echo ip namespaces ;;
    s3*) echo python3 ip namespaces minio ;;
    tiering) echo "$clients ip namespaces minio" ;;
    install) echo "$clients git" ;;
    interop | interop-short | interop-3 | security* | examples-short | stored-once) echo "$clients go" ;;
    examples | grpc-apache) echo "$clients npm go" ;;
    grpc) echo "$clients npm go ip namespaces" ;;
    operations) echo "$clients chromium promtool minio" ;;
    operations-apache) echo "$clients chromium promtool" ;;
    *) echo "$clients" ;;
  esac
}

# The default limit since Linux 5.16.
LOCKED_KIB=8192

# Whether the kernel limits the locked memory of this user. CAP_IPC_LOCK, which is bit 14, lifts the limit.
locked_memory_is_limited() {
  [ "$(ulimit -Hl)" != unlimited ] && ! (("0x$(sed -n 's/^CapEff:\s*//p' /proc/self/status)" >> 14 & 1))
}

# Whether the servers of this run take their rings from a locked-memory limit.
rings_are_limited() { [ "${URINGMQ_IO_BACKEND:-}" != epoll ] && locked_memory_is_limited; }

# Whether io_uring_setup succeeds. The probe is in C, because the build needs that compiler anyway.
io_uring_is_allowed() {
  echo 'long syscall(long, ...); int params[30]; int main(void) { return syscall(425, 2L, params) < 0; }' \
    | cc -x c -o "$LOGS/io_uring_probe" - && "$LOGS/io_uring_probe"
}

# Runs all tests on epoll if io_uring is forbidden, or locked memory is too small for several servers at once.
# Prints a "skip" line if any test runs on epoll for such a reason.
choose_backend() {
  if [ -n "${URINGMQ_IO_BACKEND:-}" ]; then return; fi
  if ! has io_uring; then
    export URINGMQ_IO_BACKEND=epoll
    echo "skip  back end io_uring: needs io_uring and ulimit -l $LOCKED_KIB; all tests run on epoll [machine]"
  elif locked_memory_is_limited; then
    echo "skip  back end io_uring: the locked-memory limit holds the servers of two Rust tests at a time; the others run on epoll [machine]"
  fi
}

# is_at_least VERSION COMMAND...: whether the first version that the command prints is this one or a later one.
is_at_least() {
  local found
  found=$("${@:2}" | grep -oE '[0-9]+(\.[0-9]+)*' | sed -n 1p)
  [ -n "$found" ] && printf '%s\n' "$1" "$found" | sort --check=quiet --version-sort
}

has() {
  case $1 in
    root) as_root true ;;
    namespaces) unshare --net true || unshare --net --map-root-user true ;;
    io_uring) io_uring_is_allowed && { ! locked_memory_is_limited || [ "$(ulimit -Hl)" -ge "$LOCKED_KIB" ]; } ;;
    checkout) git ls-files --error-unmatch test.sh ;;
    rustfmt) cargo fmt --version ;;
    clippy) cargo clippy --version ;;
    python3) python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' ;;
    venv) python3 -c 'import ensurepip' ;;
    jdk) is_at_least 25 javac -version ;;
    mvn) is_at_least 3.10 mvn --batch-mode --version ;;
    go) is_at_least 1.27 go version ;;
    npm) command -v npm && is_at_least 26 node --version ;;
    chromium) command -v "${CHROMIUM:-chromium}" ;;
    # run-operations unpacks it from Debian's package into its cache.
    promtool) command -v promtool || [ -x "$CACHE/promtool" ] || apt-cache show prometheus ;;
    # run-tiering installs it from conda-forge into its cache.
    minio) [ -x "${MINIO:-$CACHE/minio/bin/minio}" ] || has conda ;;
    # So does the stage `workflow`.
    actionlint) command -v actionlint || [ -x "$CACHE/actionlint/bin/actionlint" ] || has conda ;;
    conda) command -v micromamba || command -v mamba || command -v conda ;;
    *) command -v "$1" ;;
  esac >/dev/null 2>&1 </dev/null
}

# can_run STAGE: fails and prints a "skip" line if one of the stage's needs is not met.
can_run() {
  local need missing='' lack=tool
  for need in $(needs_of "$1"); do
    if has "$need"; then continue; fi
    case $need in
      root) lack=rights need='root or sudo without a password' ;;
      namespaces) lack=rights need='the right to create namespaces' ;;
      checkout) need='a git clone' ;;
      python3) need='Python 3.15' ;;
      venv) need="Python's venv" ;;
      jdk) need='JDK 25' ;;
      mvn) need='Maven 3.10' ;;
      go) need='Go 1.27' ;;
      npm) need='Node.js 26 with npm' ;;
      actionlint) need='actionlint, or micromamba, mamba or conda to install it' ;;
      minio) need='micromamba, mamba or conda to install MinIO, or its path in MINIO' ;;
    esac
    missing+=${missing:+, }$need
  done
  if [ -n "$missing" ]; then
    echo "skip  stage $1: needs $missing [$lack]"
    return 1
  fi
}

# Installs the missing tools, if this user may. Debian 12's Python, JDK, Maven, Go and Node.js are too old, so `can_run` only reports those.
# /usr/bin/python3 is for check-deb, which works with any version.
install_tools() {
  local row missing=()
  for row in cc:build-essential make:build-essential git:git /usr/bin/python3:python3 \
    ip:iproute2 tc:iproute2 strace:strace mkfs.ext4:e2fsprogs \
    mkfs.btrfs:btrfs-progs \
    shellcheck:shellcheck dpkg-shlibdeps:dpkg-dev chromium:chromium chromium:fonts-dejavu-core \
    systemd-analyze:systemd lintian:lintian curl:curl pgrep:procps; do
    has "${row%:*}" || [[ " ${missing[*]} " == *" ${row#*:} "* ]] || missing+=("${row#*:}")
  done
  # promtool is fetched later, which needs the package lists.
  if ! has promtool && has apt-get && has root; then as_root apt-get update -q || return; fi
  if [ ${#missing[@]} -eq 0 ]; then return; fi
  if has apt-get && has root; then
    echo "installing ${missing[*]}"
    as_root env DEBIAN_FRONTEND=noninteractive apt-get update -q \
      && as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${missing[@]}"
  else
    echo "installing needs apt-get and root, so tests that use these Debian packages will be skipped: ${missing[*]}"
  fi
}

# Prints the first two CPUs that this process may use, as a list for taskset.
two_cpus() {
  local range
  sed -n 's/^Cpus_allowed_list:\s*//p' /proc/self/status | tr , '\n' \
    | while read -r range; do seq "${range%-*}" "${range#*-}"; done | sed -n 1,2p | paste -sd,
}
