"""The image's command, the Compose files and the Kubernetes manifests."""

import os
import re
import shlex
import socket
import ssl
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from containers import DEPLOY, HOSTS, Container, instruction, responds, run, succeeds

MANUAL = (DEPLOY.parent / "docs/deploy/platforms.md").read_text()
SECRET_FILES = re.search(r"--from-file=security/\{(.*?)\}", MANUAL)[1].split(",")


@pytest.fixture
def create(tmp_path):
    containers = []

    def create(host):
        containers.append(Container(tmp_path / str(len(containers)), host))
        return containers[-1]

    yield create
    statuses = [container.stop() for container in containers if container.process]
    assert not any(statuses)


@pytest.fixture
def security(tmp_path):
    """The directory is moved, so the paths in its security.conf lead nowhere, as in a container."""
    assert succeeds("uringmq", "admin", "secure", "--dir", tmp_path / "written", "--hosts", "mq")
    return (tmp_path / "written").rename(tmp_path / "security")


def objects(file, kind):
    return {one["metadata"]["name"]: one.get("spec") or one["data"] for one in yaml.safe_load_all((DEPLOY / file).read_text()) if one["kind"] == kind}


def compose(file, **variables):
    def substitute(found):
        return variables[found[1]] if found[2] != "-" else variables.get(found[1], found[3])

    return yaml.safe_load(re.sub(r"\$\{(\w+):?([-?]?)(.*?)\}", substitute, (DEPLOY / file).read_text()))


def is_healthy(container, service):
    form, *command = service["healthcheck"]["test"]
    assert form == "CMD"
    return succeeds(*container.enter, *command)


def assert_listens(host, ports):
    for port in ports:
        socket.create_connection((host, int(port))).close()


def assert_secured_group(container, security):
    anonymous = ["uringmq", "admin", "-n", container.host, "--tls-ca", security / "ca.pem"]
    admin = [*anonymous, "--credentials", security / "tools.yml"]
    container.until(succeeds, *admin, "produce", "-t", "Deployed", "hello")
    assert not succeeds(*anonymous, "produce", "-t", "Deployed", "anonymous")
    assert set(run(*admin, "consume", "-t", "Deployed").stdout.split()) == {"hello"}


def test_docker_run_publishes_on_loopback_and_the_image_serves_each_port(create):
    published = [mapping.split(":") for mapping in re.findall(r" -p (\S+)", MANUAL)]
    assert {mapping[0] for mapping in published} == {"127.0.0.1"}
    container = create(HOSTS[0])
    container.start(instruction("CMD"), dict(re.findall(r" -e (\w+)=(\S+)", MANUAL)))
    container.until(responds, container.host, 5557, "/readyz")
    assert responds(container.host, 5557, "/")
    ports = {mapping[-1] for mapping in published}
    assert ports >= {"9876", "10911", "8081", "5557"}
    assert_listens(container.host, ports)


def test_compose_opens_its_ports_only_to_the_host_and_becomes_healthy(create):
    for service in compose("compose.yaml")["services"].values():
        container = create(HOSTS[0])
        for source, target, *_ in (volume.split(":") for volume in service["volumes"] if volume.startswith("./")):
            container.write(target, (DEPLOY / source).read_text())
        assert not is_healthy(container, service)
        container.start(service["command"], service["environment"])
        container.until(is_healthy, container, service)
    for port in [9876, 10909, 10911, 10912, 8081, 5557, 5558]:
        assert succeeds(*container.enter, "bash", "-c", f": </dev/tcp/127.0.0.1/{port}"), port
        with pytest.raises(ConnectionRefusedError):
            assert_listens(HOSTS[0], [port])


def served_certificate(host):
    return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((host, 10911)))


def test_compose_nodes_form_a_secured_group_and_see_a_replaced_certificate(create, security):
    nodes = []
    for host in HOSTS:
        project = compose("compose.node.yaml", PEERS=",".join(HOSTS), ADDRESS=host)
        [service] = project["services"].values()
        container = create(host)
        for volume in service["volumes"]:
            if isinstance(volume, dict):
                assert volume["read_only"]
                container.bind(security / Path(volume["source"]).relative_to("/etc/uringmq/security"), volume["target"])
        assert not any(is_healthy(*node) for node in nodes)
        container.start(shlex.split(service["command"]), {})
        nodes.append((container, service))
    for container, service in nodes:
        container.until(is_healthy, container, service)
    assert_secured_group(container, security)

    old_certificate, old_inode = served_certificate(container.host), (security / "node.pem").stat().st_ino
    assert succeeds("uringmq", "admin", "renewCertificate", "--dir", security)
    assert (security / "node.pem").stat().st_ino != old_inode
    for container, _ in nodes:
        container.until(lambda host: served_certificate(host) != old_certificate, container.host)


@pytest.mark.parametrize("file", ["kubernetes.yaml", "kubernetes.node.yaml"])
def test_pods_mount_whole_volumes_because_a_sub_path_is_never_updated(file):
    for stateful_set in objects(file, "StatefulSet").values():
        [container] = stateful_set["template"]["spec"]["containers"]
        assert not [mount for mount in container["volumeMounts"] if {"subPath", "subPathExpr"} & set(mount)]


def start_pod(container, pod, fields, security):
    [spec] = pod["containers"]
    env = {}

    def expand(text):
        return re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], text)

    for variable in spec["env"]:
        env[variable["name"]] = expand(variable["value"]) if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
    mount_secret(container, pod, security)
    container.start(map(expand, spec["args"]), env)


def mount_secret(container, pod, security):
    [volume] = [volume for volume in pod["volumes"] if "secret" in volume]
    assert volume["secret"]["secretName"] in MANUAL
    [directory] = [mount["mountPath"] for mount in pod["containers"][0]["volumeMounts"] if mount["name"] == volume["name"]]
    container.mount_secrets([security / name for name in SECRET_FILES], directory)


def assert_scrape_needs_login(host, annotations, security):
    scheme, port = (annotations[f"prometheus.io/{name}"] for name in ("scheme", "port"))
    curl = ["curl", "--silent", "--noproxy", "*", "--cacert", security / "ca.pem", "--connect-to", f"::{host}:", "--write-out", "%{http_code}"]
    scrape = [*curl, f"{scheme}://mq:{port}/metrics"]
    assert run(*scrape).stdout.endswith("401")
    user = yaml.safe_load((security / "tools.yml").read_text())
    assert "\nuringmq_ready" in run(*scrape, "--user", f"{user['accessKey']}:{user['secretKey']}").stdout


def test_the_stateful_set_forms_a_secured_group(create, security):
    [(name, nodes)] = objects("kubernetes.node.yaml", "StatefulSet").items()
    pod = nodes["template"]["spec"]
    [spec] = pod["containers"]
    ports = {port["name"]: port["containerPort"] for port in spec["ports"]}

    def passes(container, probe):
        request = spec[probe]["httpGet"]
        return responds(socket.gethostbyname(container.host), ports[request["port"]], request["path"])

    containers = [create(f"{name}-{n}.{nodes['serviceName']}.test.svc") for n in range(nodes["replicas"])]
    for n, container in enumerate(containers):
        assert not passes(containers[0], "readinessProbe")
        start_pod(container, pod, {"metadata.name": f"{name}-{n}", "metadata.namespace": "test"}, security)
        container.until(passes, container, "livenessProbe")
    for container in containers:
        container.until(passes, container, "readinessProbe")
    assert_secured_group(container, security)
    assert_scrape_needs_login(container.host, nodes["template"]["metadata"]["annotations"], security)
    doctor = container.relocate(re.search(r"^kubectl exec .* -- (.*) < security/tools.yml", MANUAL, re.MULTILINE)[1])
    container.until(succeeds, *container.enter, "sh", "-c", f"cat {security}/tools.yml | {doctor}")
    for service in objects("kubernetes.node.yaml", "Service").values():
        assert_listens(container.host, [port["port"] for port in service["ports"]])


def test_the_units_fall_back_to_epoll_where_io_uring_is_missing():
    for unit in [DEPLOY / "uringmq@.service", *DEPLOY.glob("uringmq@*.service.d/*.conf")]:
        assert not re.search(r"^[^#]*(URINGMQ_IO_BACKEND|ioBackend)", unit.read_text(), re.MULTILINE), unit


def test_nodes_start_together_on_different_hosts():
    [nodes] = objects("kubernetes.node.yaml", "StatefulSet").values()
    assert nodes["podManagementPolicy"] == "Parallel"
    assert objects("kubernetes.node.yaml", "Service")[nodes["serviceName"]]["publishNotReadyAddresses"]
    rules = nodes["template"]["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rules == [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": nodes["template"]["metadata"]["labels"]}}]


@pytest.mark.parametrize("file", ["kubernetes.yaml", "kubernetes.node.yaml"])
def test_a_manifest_fits_the_schemas_and_gives_clients_only_ready_pods(file):
    for one in yaml.safe_load_all((DEPLOY / file).read_text()):
        kubernetes_validate.validate(one, "1.33", strict=True)
    ready = {name: service for name, service in objects(file, "Service").items() if not service.get("publishNotReadyAddresses")}
    documented = {port["port"] for name, service in ready.items() for port in service["ports"] if f"`{name}:{port['port']}`" in MANUAL}
    assert documented == {9876, 8081}


def test_the_released_manifest_can_be_applied_over_its_deployment():
    """Kubernetes refuses a change of these fields, and a pod that needs a new host or Secret would not start."""
    sets = objects("kubernetes.yaml", "StatefulSet")
    for name, size in {"namesrv": "1Gi", "controller": "1Gi", "broker": "100Gi"}.items():
        claim = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}}
        selector = {"matchLabels": {"app.kubernetes.io/name": "uringmq", "app.kubernetes.io/component": name}}
        fixed = {"serviceName": name, "podManagementPolicy": "Parallel", "selector": selector, "volumeClaimTemplates": [claim]}
        assert {key: sets[name][key] for key in fixed} == fixed
        assert objects("kubernetes.yaml", "Service")[name]["clusterIP"] == "None"
        pod = sets[name]["template"]["spec"]
        assert not re.search("requiredDuringScheduling|DoNotSchedule", str(pod))
        assert all(volume["secret"]["optional"] for volume in pod["volumes"] if "secret" in volume)


@pytest.mark.parametrize("is_secured", [False, True])
@pytest.mark.parametrize("server", ["namesrv", "controller", "broker"])
def test_the_released_manifest_configures_valid_servers(create, security, server, is_secured):
    container = create(HOSTS[0])
    for name, content in objects("kubernetes.yaml", "ConfigMap")["uringmq"].items():
        container.write(f"/etc/uringmq/{name}", content)
    pod = objects("kubernetes.yaml", "StatefulSet")[server]["template"]["spec"]
    [spec] = pod["containers"]
    assert pod["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault" and {"livenessProbe", "readinessProbe"} <= set(spec)
    if is_secured:
        mount_secret(container, pod, security)
    done = run(*map(container.relocate, spec["command"]), "-p", env={"PATH": os.environ["PATH"], "POD_NAME": f"{server}-2", "POD_IP": "10.231.0.1"})
    assert (done.returncode, done.stderr) == (0, "") and "\nmetricsExporterType=PROM\n" in done.stdout
    assert "\nbindAddress=0.0.0.0\n" in f"\n{done.stdout}"
    assert ("\nauthenticationEnabled=true\n" in done.stdout) == is_secured
    assert [Path(file).exists() for file in re.findall(r"^tls\.\S+Path=(.+)", done.stdout, re.MULTILINE)] == [True] * 6 * is_secured
