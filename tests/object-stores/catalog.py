"""Serves Iceberg's REST API on the loopback interface, and prints its port. It ends when its input is closed.

    catalog.py DIRECTORY RULES

It also writes each table's metadata to DIRECTORY/NAMESPACE/TABLE, where lake.py finds it. As in Java's catalogs, that
is the location of a new table, even if a renamed table still uses it. RULES is a JSON file that may change at any time:

    metadata_bytes_max  Commits that result in more are rejected.
    forbidden_column    Commits that result in a column of this name are rejected.
    can_rename          The default is true.

Each rejected commit adds a line to the file RULES.rejections, and each request its status and URL to RULES.requests.
"""

import hashlib
import json
import re
import shutil
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from pyiceberg.exceptions import CommitFailedException
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table import CommitTableRequest
from pyiceberg.table.metadata import TableMetadata, new_table_metadata
from pyiceberg.table.sorting import SortOrder
from pyiceberg.table.update import update_table_metadata

Json = dict[str, Any]
Name = tuple[str, str]

# The rule of S3 Tables.
VALID_NAME = re.compile("[a-z0-9][a-z0-9_]*")


class RequestError(Exception):
    def __init__(self, status: int, error_type: str) -> None:
        self.status = status
        self.body = {"error": {"code": status, "type": error_type, "message": error_type}}


class Catalog:
    def __init__(self, root: Path, rules: Path) -> None:
        self.root = root
        self.rules = rules
        self.tables: dict[Name, TableMetadata] = {}
        self.version = 0

    def handle(self, method: str, url: str, body: Json) -> Json:
        parts = urlsplit(url)

        match method, [unquote(segment) for segment in parts.path.split("/")[2:]]:
            case "GET", ["config"] | ["namespaces"] | ["namespaces", _]:
                return {}
            case "POST", ["namespaces", namespace, "tables"]:
                return self.create((namespace, body["name"]), body)
            case "GET", ["namespaces", namespace, "tables", table]:
                return describe(self.load((namespace, table)))
            case "POST", ["namespaces", namespace, "tables", table]:
                return self.commit((namespace, table), CommitTableRequest.model_validate(body))
            case "DELETE", ["namespaces", namespace, "tables", table]:
                metadata = self.remove((namespace, table))
                if parts.query == "purgeRequested=true":
                    shutil.rmtree(metadata.location, ignore_errors=True)
                return {}
            case "POST", ["tables", "rename"] if self.rule("can_rename") is not False:
                return self.rename(name_of(body["source"]), name_of(body["destination"]))
        raise RequestError(406, "UnsupportedOperationException")

    def rule(self, name: str) -> Any:
        return json.loads(self.rules.read_text()).get(name)

    def load(self, name: Name) -> TableMetadata:
        if not VALID_NAME.fullmatch(name[1]):
            raise RequestError(400, "BadRequestException")
        if name not in self.tables:
            raise RequestError(404, "NoSuchTableException")
        return self.tables[name]

    def create(self, name: Name, body: Json) -> Json:
        self.check_unused(name)

        schema = Schema.model_validate(body["schema"])
        location = str(self.root.joinpath(*name))
        return self.store(name, new_table_metadata(schema, PartitionSpec(), SortOrder(), location, body["properties"]))

    def commit(self, name: Name, request: CommitTableRequest) -> Json:
        current = self.load(name)
        try:
            for requirement in request.requirements:
                requirement.validate(current)
        except CommitFailedException as error:
            raise RequestError(409, "CommitFailedException") from error

        metadata = update_table_metadata(current, request.updates)
        is_too_large = len(metadata.model_dump_json()) > (self.rule("metadata_bytes_max") or sys.maxsize)

        if is_too_large or self.rule("forbidden_column") in metadata.schema().column_names:
            with open(f"{self.rules}.rejections", "a") as rejections:
                print(name, file=rejections)
            raise RequestError(400, "BadRequestException")
        return self.store(name, metadata)

    def rename(self, old: Name, new: Name) -> Json:
        self.check_unused(new)

        self.store(new, self.remove(old))
        return {}

    def check_unused(self, name: Name) -> None:
        if name in self.tables:
            raise RequestError(409, "AlreadyExistsException")

    def remove(self, name: Name) -> TableMetadata:
        metadata = self.load(name)

        del self.tables[name]
        self.root.joinpath(*name, "metadata/version-hint.text").unlink()
        return metadata

    def store(self, name: Name, metadata: TableMetadata) -> Json:
        self.tables[name] = metadata
        self.version += 1

        directory = self.root.joinpath(*name, "metadata")
        directory.mkdir(parents=True, exist_ok=True)
        (directory / f"v{self.version}.metadata.json").write_text(metadata.model_dump_json())

        staged = directory / "staged"
        staged.write_text(str(self.version))
        staged.replace(directory / "version-hint.text")
        return describe(metadata)


def name_of(identifier: Json) -> Name:
    return identifier["namespace"][0], identifier["name"]


def describe(metadata: TableMetadata) -> Json:
    content = metadata.model_dump_json()
    location = f"{metadata.location}/metadata/{digest(content.encode())}.metadata.json"

    return {"metadata-location": location, "metadata": json.loads(content)}


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def main() -> None:
    catalog = Catalog(Path(sys.argv[1]), Path(sys.argv[2]))

    class Handler(BaseHTTPRequestHandler):
        def serve(self) -> None:
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            try:
                status, body = 200, catalog.handle(self.command, self.path, json.loads(request or "{}"))
            except RequestError as error:
                status, body = error.status, error.body

            response = json.dumps(body).encode()
            etag = f'"{digest(response)}"'
            if self.headers.get("If-None-Match") == etag:
                status, response = 304, b""

            with open(f"{catalog.rules}.requests", "a") as requests:
                print(status, self.path, file=requests)

            self.send_response_only(status)
            self.send_header("ETag", etag)
            self.send_header("Content-Length", str(len(response)))
            self.end_headers()
            self.wfile.write(response)

        do_GET = do_POST = do_DELETE = serve

    server = HTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()

    print(server.server_port, flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
