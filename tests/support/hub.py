"""A stand-in for the Hugging Face hub on loopback: enough of its protocol for the real client to list and fetch files.

    with hub({"owner/name": {"data/train-0.jsonl": b"…"}}) as server:
        … HF_ENDPOINT=server.url …

A repository whose files are None is gated. Its tree comes in pages of one entry. `Hub.push` adds a commit.
"""

from __future__ import annotations

import hashlib
import json
import re
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import PurePosixPath
from urllib.parse import parse_qs, unquote, urlsplit

COMMIT = "c" * 40
Repositories = Mapping[str, Mapping[str, bytes] | None]


@dataclass
class Hub:
    url: str
    asked: list[str] = field(default_factory=list)
    """Paths of all requests."""

    user_agents: set[str] = field(default_factory=set)

    sizes: dict[str, int] = field(default_factory=dict)
    """Sizes that it claims for files, in place of the true ones. A file that is only here is listed, but missing."""

    fault: str | None = None
    """What becomes of a repository's description: `cut off`, `empty`, `a web page`, `silent` or `503`."""

    sent_bytes: int = 0
    """How much it has sent of all files together."""

    heads: dict[str, str] = field(default_factory=dict)
    """The last commit that `push` has made, by repository."""

    commits: dict[str, Mapping[str, bytes]] = field(default_factory=dict)

    def push(self, repository: str, files: Mapping[str, bytes]) -> str:
        """Make these the files of a repository, and return the commit. Earlier commits keep theirs."""
        commit = hashlib.sha1(f"{len(self.commits)}".encode()).hexdigest()
        self.commits[commit] = files
        self.heads[repository] = commit
        return commit

    def fetched(self) -> list[str]:
        """Names of the files whose bytes were asked for, each once."""
        return list(
            dict.fromkeys(
                path.split(" ")[1].rpartition("/")[2] for path in self.asked if "GET /" in path and "/resolve/" in path
            )
        )


@contextmanager
def hub(repositories: Repositories) -> Iterator[Hub]:
    """Serve these repositories until the block ends. Any revision is there."""
    from huggingface_hub.hf_api import RepoSibling  # late: the client reads HF_HUB_OFFLINE when it is imported

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def log_message(self, *_: object) -> None:
            pass

        def answer(self, code: int, body: bytes = b"", **headers: str) -> None:
            self.send_response(code)
            for name, value in headers.items():
                self.send_header(name.replace("_", "-"), value)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(body)

        def refuse(self, code: int, name: str) -> None:
            self.answer(code, b"{}", X_Error_Code=name, X_Error_Message=name)

        def do_GET(self) -> None:
            server.asked.append(f"{self.command} {self.path}")
            server.user_agents.add(self.headers.get("User-Agent", ""))
            form = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            parts = unquote(urlsplit(self.path).path).strip("/").split("/")
            api = parts[0] == "api"
            parts = parts[api:]
            if parts[0] in ("datasets", "models"):  # files of models have no such word before them
                parts = parts[1:]
            repository, rest = "/".join(parts[:2]), parts[2:]
            if repository not in repositories and repository not in server.heads:
                return self.refuse(401, "RepoNotFound")
            revision = rest[1] if rest[1:] else ""
            commit = revision if len(revision) == len(COMMIT) else server.heads.get(repository, COMMIT)
            files = server.commits[commit] if commit in server.commits else repositories[repository]
            if server.fault == "503":
                return self.answer(503, b"{}")
            if files is None:
                return self.refuse(403, "GatedRepo")
            if api and rest[:1] == ["tree"]:
                query = parse_qs(urlsplit(self.path).query)
                recursive = query.get("recursive", ["true"])[0].lower()
                tree = _list_tree(files, "/".join(rest[2:]), recursive == "true")
                if rest[2:] and not tree:
                    return self.refuse(404, "EntryNotFound")
                page = int(query.get("cursor", ["0"])[0])
                next_page = f"{urlsplit(self.path).path}?recursive={recursive}&cursor={page + 1}"
                following = f'<{server.url}{next_page}>; rel="next"'
                link = {"Link": following} if page + 1 < len(tree) else {}
                return self.answer(
                    200, json.dumps(tree[page : page + 1]).encode(), Content_Type="application/json", **link
                )
            if api and rest[:1] == ["paths-info"]:
                asked = json.loads(form) if form.startswith(b"{") else parse_qs(form.decode())
                found = [entry for entry in _list_tree(files, "", True) if entry["path"] in asked["paths"]]
                return self.answer(200, json.dumps(found).encode(), Content_Type="application/json")
            if api:
                sizes = {name: len(data) for name, data in files.items()} | server.sizes
                listed = [asdict(RepoSibling(name, size)) for name, size in sizes.items()]
                about = {"id": repository, "sha": commit, "siblings": listed}
                if server.fault == "silent":
                    return self.rfile.read()  # until the client gives up
                body = json.dumps(about).encode()
                body = {None: body, "cut off": body[:20], "empty": b"", "a web page": b"<html>Log in"}[server.fault]
                return self.answer(200, body, Content_Type="application/json")
            data = files.get("/".join(rest[2:]))
            if data is None:
                return self.refuse(404, "EntryNotFound")
            headers = {"ETag": f'"{hashlib.sha1(data).hexdigest()}"', "X_Repo_Commit": commit, "Accept_Ranges": "bytes"}
            if wanted := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
                start = int(wanted[1])
                end = min(int(wanted[2] or len(data)), len(data) - 1)
                headers["Content_Range"] = f"bytes {start}-{end}/{len(data)}"
                data = data[start : end + 1]
            if self.command == "GET":
                server.sent_bytes += len(data)
            return self.answer(206 if wanted else 200, data, **headers)

        do_HEAD = do_POST = do_GET

    with served(Handler) as url:
        server = Hub(url)
        yield server


def _list_tree(files: Mapping[str, bytes], folder: str, recursive: bool) -> list[dict[str, object]]:
    """The files and folders in or below a folder, as the hub describes them."""
    entries = {}
    for name, data in files.items():
        for parent in PurePosixPath(name).parents[:-1]:
            entries[parent] = {"type": "directory", "path": str(parent), "oid": "0" * 40}
        entries[PurePosixPath(name)] = {"type": "file", "path": name, "size": len(data), "oid": "0" * 40}
    root = PurePosixPath(folder)
    return [entry for path, entry in entries.items() if root in (path.parents if recursive else [path.parent])]


@contextmanager
def served(handler: type[BaseHTTPRequestHandler]) -> Iterator[str]:
    """The address at which it answers on loopback, until the block ends."""
    listening = ThreadingHTTPServer(("127.0.0.1", 0), handler)
    poll_s = 0.02  # `shutdown` waits for the next poll, which by default costs each test half a second
    threading.Thread(target=listening.serve_forever, args=(poll_s,), daemon=True).start()
    try:
        yield f"http://127.0.0.1:{listening.server_port}"
    finally:
        listening.shutdown()
        listening.server_close()
