# name: AWS CLI 1
# pypi: awscli==1.46.3
if [ -e kept ]; then
  aws kms decrypt --ciphertext-blob fileb://kept --query Plaintext --output text | base64 -d | grep -q text
fi
printf text >plain
aws kms encrypt --key-id "$KEY" --plaintext fileb://plain --query CiphertextBlob --output text >new
base64 -d new >kept
