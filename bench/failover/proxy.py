"""An HTTP proxy, like a mesh's sidecar. It listens on the address in its argument, and stays up without its worker."""

import http.client
import http.server
import sys

PORT = 8083


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        worker = http.client.HTTPConnection("127.0.0.1", PORT)

        try:
            worker.request(self.command, self.path, body, dict(self.headers))
            response = worker.getresponse()
            status, headers, content = response.status, response.getheaders(), response.read()
        except (OSError, http.client.HTTPException):
            status, headers, content = 503, [], b""
        finally:
            worker.close()

        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)

        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_DELETE = forward


if __name__ == "__main__":
    http.server.ThreadingHTTPServer((sys.argv[1], PORT), Handler).serve_forever()
