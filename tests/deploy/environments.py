"""The services of public Compose files, from environments.ini, and the files that they mount."""

import configparser
import subprocess
from dataclasses import dataclass
from pathlib import Path

SECRETS = "/etc/kafka/secrets"


class CaseSensitiveParser(configparser.ConfigParser):
    def optionxform(self, optionstr: str) -> str:
        return optionstr


FILES = CaseSensitiveParser(interpolation=None, delimiters="=")
FILES.read(Path(__file__).with_name("environments.ini"))


@dataclass
class Service:
    variables: dict[str, str]
    # The container's port for each of the host.
    ports: dict[int, int]


def projects() -> set[str]:
    return {section.split("/")[0] for section in FILES.sections() if "/" in section}


def services(project: str, more: dict[str, str]) -> dict[str, Service]:
    """By name. `more` has further variables for all."""
    found = {}
    for section in (name for name in FILES.sections() if name.startswith(f"{project}/")):
        own = dict(FILES[section])
        variables = {**(FILES[own.pop("like")] if "like" in own else {}), **own, **more}
        for number in "123" if "{n}" in section else "1":
            filled = {name: value.replace("{n}", number) for name, value in variables.items()}
            pairs = (pair.split(":") for pair in filled.pop("ports", "").split())
            ports = {int(host): int(inner) for host, inner in pairs}
            found[section.split("/")[1].replace("{n}", number)] = Service(filled, ports)
    return found


def write_stores(folder: Path) -> dict[str, str]:
    """Writes the secrets of apache-ssl. Returns a client's settings."""
    folder.mkdir(parents=True, exist_ok=True)
    script = """
        new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        $new -subj /CN=authority -keyout ca.key -out ca.pem
        $new -subj /CN=broker -keyout own.key -out own.pem -CA ca.pem -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost,DNS:broker
        openssl pkcs12 -export -in own.pem -inkey own.key -passout pass:example -out kafka01.keystore.jks
        keytool -importcert -noprompt -file ca.pem -storetype JKS -storepass example -keystore kafka.truststore.jks
        for name in keystore ssl_key truststore; do echo example >kafka_${name}_creds; done
        chmod a+r *.jks *_creds"""
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True, capture_output=True)
    files = {"ssl.ca.location": "ca.pem", "ssl.certificate.location": "own.pem", "ssl.key.location": "own.key"}
    return {"security.protocol": "SSL", **{key: str(folder / name) for key, name in files.items()}}


def write_jaas_file(folder: Path) -> dict[str, str]:
    """Writes the secrets of apache-sasl. Returns a client's settings."""
    folder.mkdir(parents=True, exist_ok=True)
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    (folder / "broker_jaas.conf").write_text(f'KafkaServer {{ {module} required user_alice="example"; }};')
    login = {"sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": "example"}
    return {"security.protocol": "SASL_PLAINTEXT", **login}
