# Installs what the balancer needs, from the machine's own repositories.
set -eu
missing=
for program in nginx curl tar; do
  command -v $program >/dev/null || missing="$missing $program"
done
[ -n "$missing" ] || exit 0

if command -v apt-get >/dev/null; then
  # Debian would start its own nginx, with a page on port 80.
  case $missing in *nginx*) systemctl mask nginx ;; esac
  export DEBIAN_FRONTEND=noninteractive
  install="apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=120 $missing"
  $install || { apt-get update -qq && $install; }
else
  $(command -v dnf || command -v yum) install -y $missing
fi
