# Three zones on one machine, each node in a container of its own, started from its bundle:
#
#   make image && docker load --input hongbao-image.tar
#   export HONGBAO_DIR=gala HONGBAO_USER=$(id -u)
#   hongbao cluster init --treasurers 1 --node a1=a1 --node b1=b1 --node c1=c1
#   docker compose --file deploy/compose.yaml up --detach
#   docker compose --file deploy/compose.yaml run --rm operator hongbao status
#
# HONGBAO_DIR is relative to the checkout. The containers run as HONGBAO_USER, who must be able to read it and to write
# to the volumes. Docker keeps showing a container the file that it mounted, so after each `hongbao cluster bundle`:
#
#   docker compose --file deploy/compose.yaml restart
#
# Users of zone a shake at https://localhost:7001 (curl: --cacert gala/tls/ca.crt), those of b at 7011, those of c at 7021.
name: hongbao

x-container: &container
  image: hongbao:latest
  pull_policy: never
  user: "${HONGBAO_USER:?give the id of the user who owns the cluster's directory}"
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits: { core: 0 }
  read_only: true
  tmpfs: [/tmp]
  healthcheck: { test: [CMD, curl, --fail, --silent, "http://localhost:7008/readyz"], interval: 5s }

services:
  a1:
    <<: *node
    hostname: a1
    ports: ["7001:7001"]
    volumes: [{ type: bind, source: "../${HONGBAO_DIR:?name the cluster's directory}/a1.tar", target: /etc/hongbao/bundle.tar, read_only: true }, "a1:/var/lib/hongbao"]
  b1:
    <<: *node
    hostname: b1
    ports: ["7011:7001"]
    volumes: [{ type: bind, source: "../${HONGBAO_DIR}/b1.tar", target: /etc/hongbao/bundle.tar, read_only: true }, "b1:/var/lib/hongbao"]
  c1:
    <<: *node
    hostname: c1
    ports: ["7021:7001"]
    volumes: [{ type: bind, source: "../${HONGBAO_DIR}/c1.tar", target: /etc/hongbao/bundle.tar, read_only: true }, "c1:/var/lib/hongbao"]
  # Runs commands in the checkout's folder, where the cluster's directory and builds are.
  operator:
    <<: *container
    profiles: [operator]
    environment: [HONGBAO_DIR]
    volumes: ["..:/checkout"]
    working_dir: /checkout

volumes: { a1: {}, b1: {}, c1: {} }
