#!/usr/bin/env bash
# Prints the path of a Python virtual environment that has the packages of a requirements file: `venv.sh FILE`.
#
# It is made once per machine, in the user's cache directory, and again when the file or Python changes.
set -euo pipefail
requirements=${1:?usage: venv.sh REQUIREMENTS_FILE}

if ! python3 -c 'import ensurepip' 2>/dev/null; then
  "$(dirname "$0")/system.sh" "python3-venv  virtual environments  command python3 -c 'import ensurepip'" >&2
fi
digest=$({ cat "$requirements"; python3 -VV; } | sha256sum | cut -c 1-16)
dir="${XDG_CACHE_HOME:-$HOME/.cache}/hongbao/venv-$digest"
mkdir -p "$(dirname "$dir")"
exec 9>"$dir.lock"
flock 9
# A virtual environment cannot be renamed, so a mark tells a whole one from an interrupted one.
if [ ! -e "$dir/complete" ]; then
  echo "installing $requirements into $dir (once on this machine)" >&2
  python3 -m venv --clear "$dir" >&2
  "$dir/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$requirements" >&2
  touch "$dir/complete"
fi
echo "$dir"
