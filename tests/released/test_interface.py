"""Programs written against a release keep working."""

import json
from pathlib import Path

from tests.released.surface import surface

HERE = Path(__file__).parent


def test_every_released_name_parameter_flag_setting_route_and_field_is_still_there():
    released = {item for path in HERE.glob("v*/surface.json") for item in json.loads(path.read_text())}
    assert sorted(released - surface()) == []
