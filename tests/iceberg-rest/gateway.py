"""Proxies that add logins, vended credentials and faults to the catalog and to S3, which have none of these."""

import collections
import contextlib
import http.client
import json
import re
import secrets
import threading
import time
import urllib.parse
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from common import free_port

# All secrets start with this, so that they can be found in logs.
SECRET = "hunter2"
CLIENT_ID, CLIENT_SECRET = "sink", f"{SECRET}-client"
OWN_KEY = Credentials("OWN", f"{SECRET}-own")
REGION = "us-east-1"
# S3 Tables has such a prefix, which a signature encodes twice.
PREFIX = "arn%3Aaws%3As3tables%3Abucket%2Flake"
LIFETIME_SECONDS = 30
TIMEOUT_SECONDS = 10


@dataclass
class Trap:
    """Holds the commits of a table, before or after the catalog has applied them."""

    table: str
    is_after: bool = False
    is_once: bool = True
    caught: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)
    statuses: list = field(default_factory=list)

    def hold(self, commit):
        response = commit() if self.is_after else None
        self.caught.set()
        self.released.wait()

        response = response or commit()
        self.statuses.append(response[0])
        return response


class Request(BaseHTTPRequestHandler):
    """The server's `respond` returns a status, headers and a body, or None to close the connection."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError, http.client.HTTPException):
            super().handle()

    def do_GET(self):
        length = int(self.headers.get("Content-Length", 0))
        self.body = self.rfile.read(length)

        response = len(self.body) == length and self.server.respond(self)
        if not response:
            self.close_connection = True
            return

        status, headers, body = response
        self.send_response_only(status)
        for name, value in ({"content-length": len(body)} | headers).items():
            self.send_header(name, value)
        self.end_headers()

        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def forward(self, port, path):
        headers = {name: self.headers[name] for name in ("Content-Type", "Range", "If-Match") if name in self.headers}

        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
            connection.request(self.command, path, self.body, headers)
            response = connection.getresponse()

            headers = {name.lower(): value for name, value in response.getheaders()}
            headers.pop("transfer-encoding", None)
            return response.status, headers, response.read()

    def is_signed(self, signer):
        match = re.search(r"SignedHeaders=([^,]+), *Signature=(\w+)", self.headers.get("Authorization", ""))
        if not match:
            return False

        path, _, query = self.path.partition("?")
        parameters = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
        headers = {name: self.headers[name] for name in match[1].split(";")}

        request = AWSRequest(self.command, f"http://{self.headers['Host']}{path}", headers, self.body, parameters)
        request.context["timestamp"] = self.headers["X-Amz-Date"]

        text = signer.string_to_sign(request, signer.canonical_request(request))
        return signer.signature(text, request) == match[2]


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, backend_port):
        super().__init__(("127.0.0.1", free_port()), Request)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.backend_port = backend_port
        self.counts = collections.Counter()
        self.delay_seconds = 0

        threading.Thread(target=self.serve_forever, daemon=True).start()


class StoreGateway(Server):
    def __init__(self, backend_port):
        super().__init__(backend_port)
        self.lifetime_seconds = LIFETIME_SECONDS
        self.revokes_at = None
        self.sessions = {}

    def vend(self, location):
        key = Credentials("VENDED", new_secret(), new_secret())
        expiry = time.time() + self.lifetime_seconds
        self.sessions[key.token] = key, location.removeprefix("s3:/") + "/", expiry

        return {
            "s3.access-key-id": key.access_key,
            "s3.secret-access-key": key.secret_key,
            "s3.session-token": key.token,
            "s3.session-token-expires-at-ms": str(int(expiry * 1000)),
        }

    def respond(self, request):
        if request.command == self.revokes_at:
            self.revokes_at = None
            self.sessions.clear()

        key, directory, expiry = OWN_KEY, "/", float("inf")
        if token := request.headers["X-Amz-Security-Token"]:
            key, directory, expiry = self.sessions.get(token, (None, None, 0))

        if expiry < time.time():
            return self.reject(400, "ExpiredToken")
        if not request.is_signed(S3SigV4Auth(key, "s3", REGION)):
            return self.reject(403, "SignatureDoesNotMatch")

        path = urllib.parse.unquote(request.path.partition("?")[0])
        if path.rstrip("/") != "/lake" and not path.startswith(directory):
            return self.reject(403, "AccessDenied")

        self.counts["uploads in parts"] += request.command == "POST" and "uploadId=" in request.path
        time.sleep(self.delay_seconds)
        return request.forward(self.backend_port, request.path)

    def reject(self, status, code):
        self.counts[code] += 1
        return status, {}, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode()


class CatalogGateway(Server):
    def __init__(self, backend_port, store):
        super().__init__(backend_port)
        self.store = store
        self.tokens = {}
        self.is_denying = False
        self.trap = None
        # These replace the responses to successful commits.
        self.false_responses = []

    def respond(self, request):
        time.sleep(self.delay_seconds)

        if request.path == "/v1/oauth/tokens":
            return self.issue_token(dict(urllib.parse.parse_qsl(request.body.decode())))

        has_token = self.tokens.get(request.headers["Authorization"], 0) > time.time()
        if not has_token and not request.is_signed(SigV4Auth(OWN_KEY, "s3tables", REGION)):
            self.counts["rejected logins"] += 1
            return error(401, "NotAuthorizedException")
        if self.is_denying:
            return error(403, "ForbiddenException")

        if request.path == "/v1/config?warehouse=lake":
            return as_json(200, {"defaults": {}, "overrides": {"prefix": PREFIX}})
        if not request.path.startswith(f"/v1/{PREFIX}/"):
            return error(404, "NoSuchWarehouseException")

        path = request.path.replace(f"/{PREFIX}", "", 1)
        if request.command == "POST" and "/tables/" in path:
            return self.commit(request, path)

        response = request.forward(self.backend_port, path)
        return self.add_store_config(request, json.loads(response[2])) if b'"metadata":' in response[2] else response

    def issue_token(self, form):
        if (form.get("client_id"), form.get("client_secret")) != (CLIENT_ID, CLIENT_SECRET):
            return as_json(401, {"error": "invalid_client"})

        token = new_secret()
        self.tokens[f"Bearer {token}"] = time.time() + LIFETIME_SECONDS
        self.counts["tokens"] += 1

        return as_json(200, {"access_token": token, "token_type": "bearer", "expires_in": LIFETIME_SECONDS})

    def add_store_config(self, request, table):
        table["config"] = {"s3.endpoint": self.store.url, "s3.path-style-access": "true", "client.region": REGION}

        if request.headers["X-Iceberg-Access-Delegation"] == "vended-credentials":
            location = table["metadata"]["location"]
            table["storage-credentials"] = [{"prefix": location, "config": self.store.vend(location)}]
            self.counts["renewed keys"] += request.path.endswith("snapshots=refs")

        return as_json(200, table)

    def commit(self, request, path):
        def forward():
            response = request.forward(self.backend_port, path)
            self.counts[f"commits with {response[0]}"] += 1
            return response

        trap = self.trap
        if trap and path.endswith(f"/{trap.table}") and b"add-snapshot" in request.body:
            if trap.is_once:
                self.trap = None
            return trap.hold(forward)

        response = forward()
        with contextlib.suppress(IndexError):
            if response[0] == 200:
                return self.false_responses.pop()
        return response


def new_secret():
    return f"{SECRET}-{secrets.token_hex(8)}"


def as_json(status, body):
    return status, {"content-type": "application/json"}, json.dumps(body).encode()


def error(status, error_type):
    return as_json(status, {"error": {"code": status, "type": error_type, "message": "injected by the test"}})
