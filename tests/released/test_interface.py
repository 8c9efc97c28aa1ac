"""Programs written against the release keep working."""

import json
from pathlib import Path

from tests.released.surface import surface

V1 = Path(__file__).with_name("v1")


def test_every_released_name_parameter_flag_setting_and_field_is_still_there():
    released = set(json.loads((V1 / "surface.json").read_text()))
    assert sorted(released - surface()) == []
