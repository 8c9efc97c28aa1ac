"""A keys folder for tests."""

from pathlib import Path

from relay.access.admin import Admin
from relay.access.folder import KeysFolder
from relay.access.key_file import KeyFile
from relay.transport.curve import new_key_pair

ROOT_PASSWORD = "root's long password"


class Keys(Admin):
    def __init__(self, path: Path):
        super().__init__(KeysFolder(path), "test")
        self.path = path
        self.init(new_key_pair, root_password=ROOT_PASSWORD)

    def part(self, name: str) -> KeyFile:
        return KeyFile.read(self.folder.part_key_path(name))

    def add(self, user: str, **fields) -> KeyFile:
        key = self.add_key(f"{user}/laptop", new_key_pair(), **fields)
        key.write(self.file(user))
        return key

    def file(self, user: str) -> Path:
        return self.path / f"{user}.key"
