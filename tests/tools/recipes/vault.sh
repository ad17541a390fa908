# name: HashiCorp Vault, sealed by a key
# conda: vault=2.0.1
# point: `endpoint` in `seal "awskms"`
program=${program-vault}
export VAULT_ADDR=http://127.0.0.1:$PORT
# Vault bundles a database driver that would probe cloud metadata addresses.
export SNOWFLAKE_DISABLE_PLATFORM_DETECTION=true
mkdir -p data
cat >config.hcl <<END
storage "raft" { path = "data", node_id = "a" }
api_addr = "http://127.0.0.1:$PORT"
cluster_addr = "http://127.0.0.2:$PORT"
listener "tcp" { address = "127.0.0.1:$PORT", cluster_address = "127.0.0.2:$PORT", tls_disable = true }
disable_mlock = true
seal "awskms" { region = "$AWS_REGION", kms_key_id = "$KEY", endpoint = "$AWS_ENDPOINT_URL_KMS" }
END
timeout 60 $program server -config=config.hcl >log 2>&1 &
trap 'kill $!; wait $! || true' EXIT
until $program status >/dev/null || [ $? = 2 ]; do kill -0 $!; sleep 0.2; done
if [ ! -e token ]; then
  $program operator init -recovery-shares=1 -recovery-threshold=1 -format=json >init.json
  python3 -c 'import json; print(json.load(open("init.json"))["root_token"])' >token
  new=yes
fi
export VAULT_TOKEN=$(cat token)
until $program status | grep -q 'HA Mode *active'; do kill -0 $!; sleep 0.2; done
if [ -n "${new-}" ]; then
  $program secrets enable -path=kv kv
else
  $program kv get -field=b kv/a | grep -q text
fi
$program kv put kv/a b=text
