"""Builds the unchanged Containerfile without a registry.

Its two base images are made from this machine's files, and their `cargo` copies the programs under
test. So the compilation inside the image is not tested.
"""

import resource
from pathlib import Path

from tests.harness.project import ROOT, RUST_VERSION, VERSION
from tests.suites.containers.sandbox import RUNC, STATE, shell

NAME = f"docker.io/library/piccolo:{VERSION}"
# The release from which the chart is upgraded.
RELEASED_COMMIT = "27d0340c9"
# The process that holds the namespaces of a pod.
PAUSE = "localhost/pause:latest"
PODMAN_CONFIG = STATE / "containers.conf"
# The engines' defaults may exceed what the caller is allowed.
OPEN_FILES_MAX = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
LIMITS = [f"nofile={OPEN_FILES_MAX}:{OPEN_FILES_MAX}", "nproc=4096:4096"]


def build(programs: Path, name: str = NAME) -> None:
    PODMAN_CONFIG.write_text(f"""
        containers = {{default_ulimits = {LIMITS}, log_driver = "k8s-file"}}
        engine = {{runtime = "{RUNC}", cgroup_manager = "cgroupfs", events_logger = "file"}}
        network = {{network_backend = "netavark", network_config_dir = "{STATE}/networks"}}
    """)
    shell(f"""
        cd $(mktemp -d -p {STATE}); chmod 755 .
        save() {{ tar -c . | podman import --change 'ENV PATH=/usr/local/bin:/usr/bin:/bin' "$@"; }}

        cp -L /usr/bin/catatonit pause
        save --change 'ENTRYPOINT ["/pause", "-P"]' - {PAUSE}

        rm pause; mkdir -p etc var/lib usr/local/bin; mkdir -m 1777 tmp
        tools=(/bin/sh /usr/bin/{{cat,id,install,ln,ls,sleep,stat}})
        # Debian's image has the libraries of apt, and the programs must need no others.
        ldd "${{tools[@]}}" /usr/bin/apt | grep -o '/lib[^ ]*' | sort -u |
          xargs cp -L --parents -t . "${{tools[@]}}"
        save - docker.io/library/debian:bookworm-slim

        cp --parents /etc/ssl/certs/ca-certificates.crt .
        install -Ds -t built '{programs}'/{{piccolo,cerializer,loadgen}}
        echo 'install -D -t target/release /built/*' | install /dev/stdin usr/bin/cargo
        save - docker.io/library/rust:{RUST_VERSION}-bookworm
    """)
    build_containerfile(name)


def build_containerfile(name: str, flags: str = "") -> None:
    shell(f"""
        cd '{ROOT}'
        podman build --pull-never --layers=false --isolation chroot --ulimit {",".join(LIMITS)} \\
          --ignorefile deploy/container/Containerfile.dockerignore \\
          --file deploy/container/Containerfile --tag {name} {flags} .
    """)
