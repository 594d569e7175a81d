"""Makes and reads the files of a user, for tests of what a command leaves alone."""

from pathlib import Path

USERS_TEXT = "written by the user\n"


def put_files(folder: Path, *names: str, text: str = USERS_TEXT) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def read_tree(folder: Path) -> dict[str, bytes]:
    """The bytes of every file below the folder, by relative path."""
    return {str(file.relative_to(folder)): file.read_bytes() for file in sorted(folder.rglob("*")) if file.is_file()}
