"""A changed package is not installed."""

import hashlib
import re
import subprocess
import sys
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def test_every_locked_package_has_a_version_and_hashes_and_installs_demand_them():
    lines = (ROOT / "requirements.lock").read_text().replace("\\\n", "").splitlines()
    assert len(lines) > 50
    assert not [line for line in lines if not re.match(r"#|$|[\w.-]+==.* --hash=sha256:[0-9a-f]{64}", line)]
    for script in ("setup.sh", "docker/install.sh"):
        assert "--require-hashes" in (ROOT / script).read_text()


def test_the_installer_refuses_a_wrong_hash(tmp_path):
    wheel = tmp_path / "sample-1-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        archive.writestr("sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
        archive.writestr("sample-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        archive.writestr("sample-1.dist-info/RECORD", "")

    def install(digest):
        (tmp_path / "lock.txt").write_text(f"sample==1 --hash=sha256:{digest}\n")
        options = "pip install --offline --no-cache --no-index --find-links . --target out --require-hashes -r lock.txt"
        command = [Path(sys.executable).with_name("uv"), *options.split(), "--python", sys.executable]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert "Hash mismatch" in install("0" * 64).stderr
    assert install(hashlib.sha256(wheel.read_bytes()).hexdigest()).returncode == 0
