#!/bin/sh
# Testcontainers for Java runs this script by its path. A container that was killed has left its
# cluster behind; one that still serves keeps it, and this start then fails on its ports. Under
# MERIDIAN_PERSIST this is only a link.
[ -L /tmp/meridian ] || [ ! -d /tmp/meridian ] || flock -n /tmp/meridian/supervisor.lock rm -rf /tmp/meridian
exec meridian local emulate --drop-in-remote --keep-aws-config --data-dir /tmp/meridian "$@"
