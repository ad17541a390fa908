# name: AWS Encryption CLI
# pypi: aws-encryption-sdk-cli==4.3.0 six==1.17.0
common="--suppress-metadata --input - --output -"
if [ -e kept ]; then
  aws-encryption-cli --decrypt $common --wrapping-keys discovery=true <kept | grep -q text
fi
printf text | aws-encryption-cli --encrypt $common --wrapping-keys key="$KEY" >new
mv new kept
