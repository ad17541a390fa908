# Runs the Node.js test against a cluster in another container:
#
#   MERIDIAN_CONTROL_TOKEN=$(openssl rand -hex 16) docker compose run --rm tests
services:
  kms:
    build:
      context: ../..
      dockerfile: deploy/container/Dockerfile
    # No port is published, so only the containers of this project reach the cluster.
    command:
      - local
      - up
      - --data-dir=/tmp/cluster
      - --wipe
      - --nodes=1
      - --no-console
      - --listen=0.0.0.0
      - --control-listen=0.0.0.0:7599
    # `--wipe` refuses an existing cluster, which a killed container would leave on its disk.
    tmpfs: [/tmp]
    environment:
      MERIDIAN_CONTROL_TOKEN: ${MERIDIAN_CONTROL_TOKEN:?set a token of at least 16 characters}
    healthcheck:
      test: [CMD, meridian, local, heal, --all, --data-dir=/tmp/cluster]
      # `heal --all` waits until every node serves. It must not repeat during the tests.
      start_period: 2m
      start_interval: 1s
      interval: 8760h

  tests:
    image: node:26
    depends_on:
      kms:
        condition: service_healthy
    volumes:
      - ./region-loss.test.mjs:/tests/region-loss.test.mjs:ro
    working_dir: /tests
    command: [sh, -c, npm install @aws-sdk/client-kms && node --test]
    environment:
      MERIDIAN_CONTROL_URL: http://kms:7599
      MERIDIAN_CONTROL_TOKEN: ${MERIDIAN_CONTROL_TOKEN}
