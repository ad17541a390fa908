#!/bin/sh
# Encrypts two tokens with the AWS CLI: `sh tokens.sh [WEAKNESS]`. Without a weakness the program is
# correct. `notes.py setup` creates its key, and `sh tokens.sh check` verifies the output of this
# program and of tokens.mjs.
set -eu
weakness=${1-}
export AWS_RETRY_MODE=standard AWS_MAX_ATTEMPTS=2
region=us-east-1

encrypt() {
  aws kms encrypt --region "$region" --cli-read-timeout 3 --key-id alias/notes \
    --plaintext fileb://state/input --query CiphertextBlob --output text >state/output 2>state/error
}

is_outage() {
  [ "$weakness" = uses-refused-key ] || grep -Eq 'ServiceUnavailable|timeout' state/error
}

for name in one two; do
  if [ "$weakness" = check ]; then
    aws kms decrypt --ciphertext-blob "fileb://state/$name" --query Plaintext --output text |
      base64 -d | grep -qx "secret $name"
    continue
  fi
  printf 'secret %s' "$name" >state/input
  if ! encrypt; then
    if [ "$weakness" != no-failover ] && is_outage; then
      region=eu-west-1
      encrypt
    elif [ "$weakness" != false-success ]; then
      cat state/error >&2
      exit 1
    fi
  fi
  base64 -d state/output >"state/$name"
done
