"""Translates pip's configuration into environment variables for uv, which does not read pip's settings."""

from __future__ import annotations

import ast
import sys

from haloforge.core.tools import run_tool

UV_VARIABLES = {
    "index-url": "UV_DEFAULT_INDEX",
    "extra-index-url": "UV_INDEX",
    "find-links": "UV_FIND_LINKS",
    "constraint": "UV_CONSTRAINT",
    "trusted-host": "UV_INSECURE_HOST",
    "cert": "SSL_CERT_FILE",
    "client-cert": "SSL_CLIENT_CERT",
    "proxy": "ALL_PROXY",
    "timeout": "UV_HTTP_TIMEOUT",
    "default-timeout": "UV_HTTP_TIMEOUT",
    "retries": "UV_HTTP_RETRIES",
}
"""pip setting → the environment variable that gives it to uv."""
IGNORED_PIP_SETTINGS = {
    "break-system-packages",
    "cache-dir",
    "compile",
    "config-file",
    "disable-pip-version-check",
    "no-cache-dir",
    "no-color",
    "no-compile",
    "no-deps",
    "no-input",
    "no-warn-script-location",
    "prefer-binary",
    "progress-bar",
    "quiet",
    "require-virtualenv",
    "root-user-action",
    "verbose",
}
"""Settings that affect neither the content nor the source of pinned packages installed without dependencies."""


def read_uv_environment() -> dict[str, str]:
    """Return the variables that make uv install as this Python's pip would. Raises ValueError if that is impossible."""
    process = run_tool([sys.executable, "-m", "pip", "config", "list"], text=True)
    if process.returncode:
        raise ValueError("pip does not say how it is configured")
    return convert_pip_settings(parse_pip_settings(process.stdout))


def parse_pip_settings(listed: str) -> dict[str, str]:
    """Parse the settings of `pip install` from `pip config list`. Variables beat [install], which beats [global]."""
    by_section: dict[str, dict[str, str]] = {"global": {}, "install": {}, ":env:": {}}
    for line in listed.splitlines():
        key, _, value = line.partition("=")
        section, _, name = key.partition(".")
        if section in by_section:
            by_section[section][name] = str(ast.literal_eval(value))
    return by_section["global"] | by_section["install"] | by_section[":env:"]


def convert_pip_settings(settings: dict[str, str]) -> dict[str, str]:
    """Convert pip's settings to uv's variables. Raises ValueError, naming any that have no counterpart."""
    if unknown := sorted(set(settings) - set(UV_VARIABLES) - IGNORED_PIP_SETTINGS):
        raise ValueError(f"pip is configured with {', '.join(unknown)}, which uv does not know")
    environment = {}
    for name, variable in UV_VARIABLES.items():
        if values := settings.get(name, "").split():
            environment[variable] = ("," if name == "find-links" else " ").join(values)
    if "ALL_PROXY" in environment:
        environment |= {"HTTP_PROXY": environment["ALL_PROXY"], "HTTPS_PROXY": environment["ALL_PROXY"]}
    return environment
