"""The commands that the manual names exist, with their options."""

import re

import click
import pytest

from relay.cli.main import root
from tests.tidy.test_tidy import ROOT

INLINE = re.compile(r"`relay ([^`]+)`")
IN_A_BLOCK = re.compile(r"(?m)^(?:\$ |    )relay (.+)")
WORD = re.compile(r"""(?:"[^"]*"?|'[^']*'?|\S)+""")


def commands_in(text):
    inline = INLINE.findall(re.sub(r"(?s)```.*?```", "", text))
    in_scripts = re.findall(r"(?m)^relay (.+)", "".join(re.findall(r"(?s)```sh\n(.*?)```", text)))
    return [*inline, *IN_A_BLOCK.findall(text), *in_scripts]


def parameters_of(command):
    context = click.Context(command)
    parameters = command.get_params(context)
    if command.name != "service":
        return parameters
    # Its arguments are the options of `relay up`.
    return [one for one in parameters + root.get_command(context, "up").params if isinstance(one, click.Option)]


def unknown_word(line):
    """Return the first command, option or argument that `relay` would refuse. Values are not checked."""
    words = iter(WORD.findall(line))
    command = root
    for word in words:
        if word[:1] in "|>&;#\\…" or word in ("--", "PART"):
            break
        parameters = parameters_of(command)
        if re.match(r"--?[a-z]", word):
            name, _, value = word.partition("=")
            option = next((one for one in parameters if name in one.opts + one.secondary_opts), None)
            if option is None:
                return word
            if not (option.is_flag or value):
                next(words, None)
        elif isinstance(command, click.Group):
            if (command := command.get_command(click.Context(command), word)) is None:
                return word
        elif not any(isinstance(one, click.Argument) for one in parameters):
            return word
    return None


@pytest.mark.parametrize(
    ("line", "word"),
    [
        ("service install", "install"),
        ("record ad BTC", "ad"),
        ("record add BTC --knd books", "--knd"),
        ("status --data here --all | head", None),
    ],
)
def test_a_wrong_command_is_noticed(line, word):
    assert unknown_word(line) == word


def test_the_commands_of_the_manual_exist():
    pages = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]
    # That page is the commands' own help.
    pages.remove(ROOT / "docs/commands.md")
    lines = [(page.name, line) for page in pages for line in commands_in(page.read_text(encoding="utf-8"))]
    assert len(lines) > 300
    assert not [f"{name}: {word!r} in relay {line}" for name, line in lines if (word := unknown_word(line))]
