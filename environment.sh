#!/bin/sh
# Makes a virtual environment with uv in it: environment.sh PYTHON FOLDER.
# It keeps one that works, and mends what an interrupted or failed attempt has left.
set -eu
python="$1"
folder="$2"

# The version of .python-version. PyIceberg has no wheels for a later one.
supported="CPython 3.14"
describe() {
    "$1" -c 'import platform, sys, sysconfig
build = " (free-threaded)" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""
print("%s %d.%d%s" % (platform.python_implementation(), sys.version_info[0], sys.version_info[1], build))' 2>/dev/null
}

if [ ! -f "$folder/pyvenv.cfg" ] || [ "$(describe "$folder/bin/python")" != "$supported" ]; then
    found=$(describe "$python") || found=none
    if [ "$found" != "$supported" ]; then
        echo "expected $supported as '$python', found $found; install it, as with \`uv python install 3.14\`, or name it as in: make PYTHON=/path/to/python3.14" >&2
        exit 2
    fi
    if ! "$python" -c 'import venv, ensurepip' 2>/dev/null; then
        echo "$found lacks the modules venv and ensurepip; on Debian: apt-get install python3.14-venv" >&2
        exit 2
    fi
    echo "creating the environment in $folder"
    if [ -f "$folder/pyvenv.cfg" ]; then
        "$python" -m venv --without-pip --clear "$folder"
    else
        "$python" -m venv --without-pip "$folder"
    fi
fi

if ! "$folder/bin/uv" --version >/dev/null 2>&1; then
    if ! "$folder/bin/python" -m pip --version >/dev/null 2>&1; then
        # A part of pip would make ensurepip believe that it has nothing to do.
        rm -rf "$folder"/lib/*/site-packages/pip "$folder"/lib/*/site-packages/pip-*.dist-info
        "$folder/bin/python" -m ensurepip --default-pip >/dev/null
    fi
    "$folder/bin/python" -m pip install -q --disable-pip-version-check --ignore-installed "uv==0.14.0" || {
        echo "could not install uv; is the package index reachable? Run the same command again later" >&2
        exit 4
    }
fi
