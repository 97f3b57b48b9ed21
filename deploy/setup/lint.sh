#!/usr/bin/env bash
# Lints JavaScript and Python; changes nothing.
#
#   eslint, ruff    every file that is not listed in EXEMPT
#   tsc, mypy       the same, without tests; JavaScript has its types in JSDoc
#   browsers.js     the page, for anything that its oldest browsers lack
#
# The tools are pinned in deploy/setup/lint, and installed once per machine into the user's cache directory.
set -euo pipefail
cd "$(dirname "$0")/../.."
CONFIG=deploy/setup/lint
PAGE=access/src/edge/page

# The files of release 0.1.0. Nothing is added to this list.
EXEMPT=(
  access/src/edge/page/worker.js
  docs/audit/check_build.py
  tests/page/h5/parts/card.js
  tests/page/probe.js
  tests/python/etcd3_script.py
)

# Prints the files whose names match a regular expression, also those that are not committed.
files() {
  find . -type d \( -name .git -o -name .cache -o -name node_modules -o -path ./target -o -exec test -e {}/pyvenv.cfg \; \) -prune \
    -o -type f -printf '%P\n' | grep -E "$1" | grep -vxF "$(printf '%s\n' "${EXEMPT[@]}")" | sort
}

without_tests() {
  grep -vE '(^|/)tests/'
}

failed=()

# Runs a check, and goes on if it fails: `check NAME COMMAND…`.
check() {
  "${@:2}" || failed+=("$1")
}

tools=$("$CONFIG/tools.sh")
# Node and tsc look for packages beside the file that imports them.
ln -sfn "$tools/node_modules" "$CONFIG/node_modules"
PATH="$tools/node_modules/.bin:$PATH"

mapfile -t scripts < <(files '\.[cm]?js$')
# WeChat's typings clash with those of Node and browsers, so access/js/tests/package.js checks the mini program's types.
mapfile -t script_sources < <(files '\.[cm]?js$' | without_tests | grep -v '^access/js/miniprogram/')
check eslint eslint --config "$CONFIG/eslint.config.js" --max-warnings 0 "${scripts[@]}"
check tsc tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --maxNodeModuleJsDepth 0 --target es2022 \
  --module nodenext --typeRoots "$CONFIG/node_modules/@types" --types node "${script_sources[@]}"
check browsers node "$CONFIG/browsers.js" "$PAGE"/* access/js/hongbao.js

mapfile -t programs < <(files '\.py$')
mapfile -t program_sources < <(files '\.py$' | without_tests)
if [ ${#programs[@]} -gt 0 ]; then
  venv=$(deploy/setup/venv.sh "$CONFIG/requirements.txt")
  check ruff "$venv/bin/ruff" check --quiet --no-cache --config "$CONFIG/ruff.toml" "${programs[@]}"
fi
# One by one, since programs in different folders may have the same name.
for program in "${program_sources[@]}"; do
  check mypy "$venv/bin/mypy" --strict --ignore-missing-imports --no-error-summary --cache-dir "$venv/mypy-cache" "$program"
done

if [ ${#failed[@]} -gt 0 ]; then
  echo "lint failed: ${failed[*]}" >&2
  exit 1
fi
echo "lint passed: ${#scripts[@]} JavaScript files, ${#programs[@]} Python files, and the page on its oldest browsers" >&2
