"""The source files of a part: their functions, and what prompts may show of them."""

from __future__ import annotations

import logging
import stat
from functools import lru_cache
from posixpath import relpath

from haloforge.data.mining.context import Context
from haloforge.data.mining.prompts import PromptWriter
from haloforge.data.mining.syntax import Function, SourceFile
from haloforge.judge.api.projects import Part, Project, Request, layout

log = logging.getLogger("haloforge")

MAX_SOURCE_BYTES = 2 << 20
"""A larger file is assumed to be generated."""


class Sources:
    """The source files of a part. Only those in the folder that `request` asks for give tasks."""

    def __init__(self, request: Request, project: Project, part: Part) -> None:
        folder = part.folder
        language = part.language
        self._project = project
        self._language = language
        self.parse = lru_cache(maxsize=16)(self._parse)
        self.context = Context(language)
        self.writer = PromptWriter(project.name, self.context, request.options.prompt_tokens)
        self.paths: list[str] = []
        self.functions: list[Function] = []

        same_language = [other for other, other_language in request.parts if other_language == language]
        nested_parts = [other for other in same_language if other != folder and layout.is_inside(other, folder)]
        for path, (mode, content) in project.files.items():
            is_in_nested_part = any(layout.is_inside(path, nested) for nested in nested_parts)
            is_in_part = layout.is_inside(path, folder) and not is_in_nested_part
            is_readable = stat.S_ISREG(mode) and len(content) < MAX_SOURCE_BYTES
            if is_in_part and is_readable and path.endswith(layout.SUFFIXES[language]):
                is_source = layout.is_source(relpath(path, folder), language)
                self._add(path, is_source, is_wanted=layout.is_inside(path, request.subfolder))

    def _add(self, path: str, is_source: bool, is_wanted: bool) -> None:
        try:
            file = self.parse(path)
        except (SyntaxError, UnicodeDecodeError):
            if is_source:
                log.warning("%s gives no tasks: it is not UTF-8, and does not say what it is", path)
            return
        self.context.add_tests(file)
        if is_source:
            functions = list(file.list_functions())
            self.context.add_source(file, functions)
            if is_wanted:
                self.paths.append(path)
                self.functions += functions

    def _parse(self, path: str) -> SourceFile:
        return SourceFile(path, self._project.read_source(path), self._language)
