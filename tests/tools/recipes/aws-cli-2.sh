# name: AWS CLI 2
# conda: awscli=2.36.47
if [ -e kept ]; then
  aws kms decrypt --ciphertext-blob fileb://kept --query Plaintext --output text | base64 -d | grep -q text
fi
aws kms encrypt --key-id "$KEY" --plaintext "$(printf text | base64)" --query CiphertextBlob --output text >new
base64 -d new >kept
