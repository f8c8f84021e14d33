"""Keycloak from Maven Central, in development mode. The tests use its realm master."""

import json
import subprocess
import urllib.parse

from harness import build
from harness.http_servers import Server

VERSION = "26.0.7"
FORM = {"content-type": "application/x-www-form-urlencoded"}
TOKEN_PATH = "/realms/master/protocol/openid-connect/token"


def download(directory):
    subprocess.run(["mvn", "-q", "-B", "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy",
                    f"-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz", f"-DoutputDirectory={directory}"],
                   cwd=directory, check=True)


class Keycloak(Server):
    environment = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": "admin",
                   "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}

    def __init__(self, directory):
        super().__init__(directory)
        archive, = build.installed_once(f"keycloak-{VERSION}", download).glob("*.tar.gz")
        subprocess.run(["tar", "-xf", archive, "--strip-components=1", "-C", directory], check=True)
        subprocess.run(["chown", "-R", f"--reference={directory}", directory], check=True)
        self.command = ["sh", directory / "bin/kc.sh", "start-dev", "--http-host=127.0.0.1", f"--http-port={self.port}"]

    def answers(self):
        return self.admin("")

    def admin(self, path, body=None):
        login = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": "admin"}
        token = self.call(TOKEN_PATH, urllib.parse.urlencode(login).encode(), FORM)["access_token"]
        return self.call(f"/admin/realms/master{path}", body and json.dumps(body).encode(),
                         {"authorization": f"Bearer {token}", "content-type": "application/json"})

    def create_client(self, name, secret):
        """Returns the option of a webhook. The client's tokens last for an hour."""
        self.admin("/clients", {"id": name, "clientId": name, "secret": secret, "serviceAccountsEnabled": True,
                                "attributes": {"access.token.lifespan": "3600"}})
        return {"token_url": self.url + TOKEN_PATH, "client_id": name, "client_secret": secret}

    def grant(self, client, role):
        user = self.admin(f"/clients/{client}/service-account-user")["id"]
        self.admin(f"/users/{user}/role-mappings/realm", [self.admin(f"/roles/{role}")])
