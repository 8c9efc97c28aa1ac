"""Versioned choices and constant header fields, in the interpreter and in generated Rust."""

from __future__ import annotations

import importlib
import shutil
import struct
import subprocess

import pytest

from tests.support.accelerator import accelerator
from tests.unit.relay_accel.sbe_codec.schemas import schema_of

accelerator()
sbe = importlib.import_module("relay_accel.sbe")
FLAGS = """<set name="Flags" encodingType="uint8">
<choice name="auction">0</choice><choice name="cross" sinceVersion="2">1</choice></set>"""
FIELD = '<field name="flags" id="1" type="Flags"/>'
TRADES = schema_of(FLAGS, f'<message name="Trade" id="1">{FIELD}</message>', 'id="7" version="2"')
CONSTANT_ID = TRADES.replace(
    b'"schemaId" primitiveType="uint16"/>', b'"schemaId" primitiveType="uint16" presence="constant">7</type>'
)


@pytest.mark.parametrize(("version", "expected"), [(1, 0b101), (2, 0b111)])
def test_a_choice_younger_than_the_message_is_not_set(version, expected):
    trade, data = sbe.load(TRADES).messages.Trade, struct.pack("<HHHHB", 1, 1, 7, version, 0b111)
    assert trade.decode(data).flags == trade.decode(data).to_dict()["flags"] == expected
    assert sbe.Unpacker(trade, ["flags"]).unpack_from(data) == (expected,)


def test_a_constant_schema_id_is_accepted_with_a_warning():
    schema = sbe.load(CONSTANT_ID)
    assert "schemaId is a constant" in str(schema.warnings)
    data = schema.messages.Trade.encode(flags=3)
    assert (data, schema.decode(data).flags) == (struct.pack("<HHHB", 1, 1, 2, 3), 3)


@pytest.mark.skipif(shutil.which("rustc") is None, reason="needs rustc")
def test_generated_rust_agrees(tmp_path):
    main = 'fn main() { for v in 1..3 { print!("{}", TradeDecoder::decode(&[1,0,1,0,v,0,7]).unwrap().flags().0); } }'
    (tmp_path / "main.rs").write_text(sbe.generate_rust(sbe.load(CONSTANT_ID)) + main)
    subprocess.run(["rustc", "--edition=2024", "-Awarnings", "main.rs"], cwd=tmp_path, check=True)
    assert subprocess.check_output([tmp_path / "main"]) == b"57"


def test_a_refused_value_names_its_group_entry():
    message = f'<message name="Trade" id="1"><group name="legs" id="2">{FIELD}</group></message>'
    trade = sbe.load(schema_of(FLAGS, message, 'id="7" version="2"')).messages.Trade
    with pytest.raises(sbe.EncodeError, match=r"legs\[1\]: flags"):
        trade.encode(legs=[{"flags": 1}, {"flags": ["unknown"]}])
